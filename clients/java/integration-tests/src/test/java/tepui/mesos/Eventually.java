package tepui.mesos;

import static org.junit.jupiter.api.Assertions.fail;

import java.util.concurrent.Callable;

/** Waits for a condition. */
final class Eventually {
    private static final long PATIENCE_NS = 60_000_000_000L;

    private Eventually() { }

    static void is(String what, Callable<Boolean> condition) {
        long began = System.nanoTime();
        try {
            while (!condition.call()) {
                if (System.nanoTime() - began > PATIENCE_NS) {
                    fail("not within a minute: " + what);
                }
                Thread.sleep(20);
            }
        } catch (Exception e) {
            throw new AssertionError(what, e);
        }
    }
}
