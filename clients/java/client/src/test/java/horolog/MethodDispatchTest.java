package horolog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import org.junit.jupiter.api.Test;

class MethodDispatchTest {
    private static final String TEXT = "{'type':'text','value':'a'},";
    private static final String INT = "{'type':'int','value':4}";
    private static final String ALL = TEXT
            + "{'type':'bool','value':true},{'type':'long','value':9007199254740993},{'type':'double','value':3.0},";

    /** A job class as it would be written for Quartz. */
    public static class DemoTask {
        public String demoMethod(String text, boolean flag, Long big, double real, Integer small, Job job) {
            return text + flag + big + real + small + job.id();
        }

        public Object opaque() {
            return new Object() {
                @Override
                public String toString() {
                    return "opaque";
                }
            };
        }

        public String count(long count) {
            return "long";
        }

        public String count(Integer count) {
            return "int";
        }

        public String count(double count) {
            return "double";
        }

        public String take(String what) {
            return "text " + what;
        }

        public String take(long count) throws IOException {
            if (count == 0) {
                throw new IOException("nobody is there");
            }
            return "long " + count;
        }
    }

    private static Object call(String name, String arguments) throws Exception {
        String[] parts = name.split("\\.");
        String call = "{'bean':'%s','method':'%s','arguments':[%s],'params':{'a':1}}"
                .formatted(parts[0], parts[1], arguments);
        Job job = new Job(
                new Job.Metadata("shop", "7", "q", null, 1, 1, null, null, null, null, null, null),
                call.replace('\'', '"').getBytes(StandardCharsets.UTF_8),
                progress -> {});
        new Methods()
                .bean("demoTask", new DemoTask())
                .on("stock.give", j -> j.result(j.argument(0, int.class) * 2))
                .handle(job);
        return job.result().asText();
    }

    @Test
    void methodsGetTypedArguments() throws Exception {
        assertEquals("atrue90071992547409933.047", call("demoTask.demoMethod", ALL + INT));
        assertEquals("text a", call("demoTask.take", TEXT.replace(",{", "").replaceAll(",$", "")));
        assertEquals("long 4", call("demoTask.take", INT));
        assertEquals("8", call("stock.give", INT));
    }

    @Test
    void overloadOfTheExactTypeIsPreferred() throws Exception {
        assertEquals("int", call("demoTask.count", INT));
    }

    @Test
    void resultWithoutJsonFormBecomesText() throws Exception {
        assertEquals("opaque", call("demoTask.opaque", ""));
    }

    @Test
    void mismatchedArgumentsAreFinal() {
        assertFinal("demoTask.demoMethod", ALL.replaceAll(",$", ""), "argument 5 is missing; wanted is a Integer");
        assertFinal("demoTask.demoMethod", ALL + "{'type':'long','value':4}", "argument 5 is a long");
        assertFinal("demoTask.demoMethod", ALL + INT + "," + INT, "takes 5 arguments, not 6");
        assertFinal("demoTask.take", "{'type':'bool','value':true}", "no method demoTask.take takes these arguments");
        assertThrows(IOException.class, () -> call("demoTask.take", INT.replace('4', '0')));
        Exception missing = assertThrows(IllegalStateException.class, () -> call("demoTask.other", ""));
        assertTrue(missing.getMessage().contains("no method demoTask.other"), missing.getMessage());
    }

    private static void assertFinal(String name, String arguments, String reason) {
        String message =
                assertThrows(FinalException.class, () -> call(name, arguments)).getMessage();
        assertTrue(message.contains(reason), message);
    }
}
