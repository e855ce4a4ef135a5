package horolog;

import java.time.DateTimeException;
import java.time.Instant;
import java.time.LocalDate;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;

/** Reads the server's times. The JDK's general parser would take a fifth of a busy worker's CPU time. */
final class Times {
    /** The form in which the server writes times, with a zero for each digit. */
    private static final String USUAL_FORM = "0000-00-00T00:00:00.000Z";

    private record HttpDate(String text, Instant time) {}

    /** All responses within a second have the same date. */
    private static volatile HttpDate latestDate;

    private Times() {}

    /** Equivalent to {@link Instant#parse}. */
    static Instant parse(String text) {
        if (!hasUsualForm(text)) {
            return Instant.parse(text);
        }
        try {
            LocalDate day = LocalDate.of(number(text, 0, 4), number(text, 5, 7), number(text, 8, 10));
            int nanos = number(text, 20, 23) * 1_000_000;
            return day.atTime(number(text, 11, 13), number(text, 14, 16), number(text, 17, 19), nanos)
                    .toInstant(ZoneOffset.UTC);
        } catch (DateTimeException e) {
            // Either a leap second, which the JDK accepts, or an error that it should report.
            return Instant.parse(text);
        }
    }

    /** Reads a {@code Date} header. */
    static Instant parseHttpDate(String text) {
        HttpDate date = latestDate;
        if (date == null || !date.text.equals(text)) {
            Instant time = ZonedDateTime.parse(text, DateTimeFormatter.RFC_1123_DATE_TIME)
                    .toInstant();
            date = new HttpDate(text, time);
            latestDate = date;
        }
        return date.time;
    }

    private static boolean hasUsualForm(String text) {
        if (text.length() != USUAL_FORM.length()) {
            return false;
        }
        for (int i = 0; i < text.length(); i++) {
            char found = text.charAt(i);
            char shape = found >= '0' && found <= '9' ? '0' : found;
            if (shape != USUAL_FORM.charAt(i)) {
                return false;
            }
        }
        return true;
    }

    private static int number(String text, int from, int to) {
        return Integer.parseInt(text, from, to, 10);
    }
}
