package triggers;

import java.util.List;
import java.util.SplittableRandom;

/** Seeded random choices. */
final class Dice {
    private final SplittableRandom random;

    Dice(long seed) {
        random = new SplittableRandom(seed);
    }

    /** Both bounds are inclusive. */
    int between(int min, int max) {
        return random.nextInt(min, max + 1);
    }

    /** Both bounds are inclusive. */
    long between(long min, long max) {
        return random.nextLong(min, max + 1);
    }

    boolean percent(int probability) {
        return random.nextInt(100) < probability;
    }

    <T> T pick(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }

    @SafeVarargs
    final <T> T oneOf(T... choices) {
        return choices[random.nextInt(choices.length)];
    }

    /** Any hour, but often one at night, when batch jobs run and clocks change. */
    int hour() {
        return between(0, percent(35) ? 3 : 23);
    }

    int minute() {
        return percent(65) ? oneOf(0, 0, 15, 30, 30, 45) : between(0, 59);
    }

    int second() {
        return percent(80) ? 0 : between(0, 59);
    }

    /** Any day of the month, but often one that some months lack. */
    int dayOfMonth() {
        return between(percent(30) ? 28 : 1, 31);
    }
}
