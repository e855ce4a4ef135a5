package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.List;
import org.junit.jupiter.api.Test;

class TimesTest {
    @Test
    void readsTimesAsTheJdkDoes() {
        for (String text : List.of(
                "2028-02-29T23:59:58.007Z",
                "1969-12-31T23:59:59.999Z",
                "0000-01-01T00:00:00.000Z",
                "2016-12-31T23:59:60.000Z",
                "2027-01-01T24:00:00.000Z",
                "2027-01-01T00:00:00Z",
                "2027-01-01T00:00:00.123456Z",
                "2027-01-01T00:00:00+01:00")) {
            assertEquals(Instant.parse(text), Times.parse(text), text);
        }
    }

    @Test
    void rejectsTimesAsTheJdkDoes() {
        for (String text :
                List.of("", "2027-02-29T00:00:00.000Z", "2027-01-01T00:00:00.-01Z", "2027-01-01 00:00:00.000Z")) {
            assertThrows(DateTimeParseException.class, () -> Times.parse(text), text);
        }
    }

    @Test
    void followsTheDateHeaderAsItChanges() {
        for (int second : new int[] {1, 1, 2, 1}) {
            Instant time = Times.parseHttpDate("Thu, 01 Jan 1970 00:00:0" + second + " GMT");
            assertEquals(Instant.ofEpochSecond(second), time);
        }
    }
}
