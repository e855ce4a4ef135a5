package triggers;

import java.util.List;
import java.util.function.IntFunction;

/** Generates cron expressions in Quartz's dialect. */
final class RandomCron {
    private static final List<String> WEEKDAYS = List.of("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT");
    private static final List<String> MONTHS =
            List.of("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC");

    private final Dice dice;

    RandomCron(Dice dice) {
        this.dice = dice;
    }

    /** Returns an expression whose year field, if it has one, begins at or soon after {@code year}. */
    String expression(int year) {
        String months = dice.percent(80) ? "*" : field(1, 12, namesOrNumbers(MONTHS));
        return time() + " " + days(months) + (dice.percent(80) ? "" : " " + years(year));
    }

    private String time() {
        return switch (dice.between(0, 9)) {
            case 0 -> field(0, 59) + " * " + (dice.percent(70) ? "*" : field(0, 23));
            case 1, 2 -> dice.second() + " " + field(0, 59) + " " + (dice.percent(60) ? "*" : field(0, 23));
            case 3, 4 -> dice.second() + " " + dice.minute() + " " + (dice.percent(30) ? "*" : field(0, 23));
            default -> dice.second() + " " + dice.minute() + " " + dice.hour();
        };
    }

    /** Returns the day of month, month and day of week. */
    private String days(String months) {
        return switch (dice.between(0, 9)) {
            case 0, 1, 2 -> daysOfMonth() + " " + months + " ?";
            case 3, 4, 5 -> "? " + months + " " + daysOfWeek();
            case 6 -> "? " + months + " *";
            default -> "* " + months + " ?";
        };
    }

    private String daysOfMonth() {
        return switch (dice.between(0, 7)) {
            case 0 -> "L";
            case 1 -> "L-" + dice.between(1, 10);
            case 2 -> dice.percent(75) ? "LW" : "L-" + dice.between(1, 5) + "W";
            case 3 -> (dice.percent(25) ? 1 : dice.dayOfMonth()) + "W";
            case 4, 5 -> String.valueOf(dice.dayOfMonth());
            default -> field(1, 31);
        };
    }

    private String daysOfWeek() {
        IntFunction<String> format = namesOrNumbers(WEEKDAYS);
        String day = format.apply(dice.between(1, 7));
        return switch (dice.between(0, 7)) {
            case 0 -> day + "L";
            case 1, 2 -> day + "#" + dice.between(1, 5);
            case 3 -> dice.percent(20) ? "L" : day;
            case 4 -> format.apply(2) + "-" + format.apply(6);
            default -> field(1, 7, format);
        };
    }

    private String years(int year) {
        return switch (dice.between(0, 4)) {
            case 0 -> "*";
            case 1 -> String.valueOf(year + dice.between(0, 1));
            case 2 -> year + "-" + (year + dice.between(1, 5));
            case 3 -> year + "," + (year + dice.between(1, 3));
            default -> year + "/" + dice.between(1, 3);
        };
    }

    private IntFunction<String> namesOrNumbers(List<String> names) {
        return dice.percent(50) ? value -> names.get(value - 1) : String::valueOf;
    }

    private String field(int min, int max) {
        return field(min, max, String::valueOf);
    }

    /** Returns a list, a range or a step. Steps always use numbers. */
    private String field(int min, int max, IntFunction<String> format) {
        int low = dice.between(min, max - 2);
        int middle = dice.between(low + 1, max - 1);
        int high = dice.between(middle + 1, max);
        int step = max == 59 ? dice.oneOf(2, 5, 7, 10, 15, 20, 30, 45) : dice.between(2, max / 2);
        return switch (dice.between(0, 10)) {
            case 0, 1 -> "*/" + step;
            case 2 -> min + "/" + step;
            case 3 -> low + "/" + step;
            case 4 -> low + "-" + high + "/" + step;
            case 5, 6 -> format.apply(low) + "-" + format.apply(high);
            // A range that wraps around, such as 22-2 or FRI-MON.
            case 7 -> format.apply(high) + "-" + format.apply(low);
            case 8 -> low + "-" + middle + "," + high;
            default -> format.apply(low) + "," + format.apply(middle) + "," + format.apply(high);
        };
    }
}
