package horolog;

/** Thrown by a handler to fail the task permanently, without retries. */
public class FinalException extends RuntimeException {
    public FinalException(String message) {
        super(message);
    }

    public FinalException(String message, Throwable cause) {
        super(message, cause);
    }
}
