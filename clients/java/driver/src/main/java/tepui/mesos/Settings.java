package tepui.mesos;

import java.util.Locale;
import java.util.concurrent.TimeUnit;

/**
 * What cannot be said through the classes of Mesos: system properties, as {@code -Dtepui.quiet=3}, or the
 * same in the environment, as {@code TEPUI_QUIET=3}, for frameworks whose command line is out of reach.
 */
public final class Settings {
    private Settings() { }

    /** {@code tepui.master}: used in the place of what the framework says; null if there is none. */
    public static String master() {
        return System.getProperty("tepui.master");
    }

    /** The masters for classes that Mesos never told where they are. */
    public static String masterOfState() {
        String master = text("tepui.master", "");
        if (master.isEmpty()) {
            throw new IllegalStateException("state is stored on the masters; set their addresses with"
                    + " -Dtepui.master=HOST:PORT,... or TEPUI_MASTER");
        }
        return master;
    }

    /**
     * {@code tepui.quiet}: a connection to the masters that is back within so many seconds was never lost, as far
     * as the framework is told. 0 is how libmesos does it. In milliseconds.
     */
    public static int quietMs() {
        String seconds = text("tepui.quiet", "1");
        try {
            double value = Double.parseDouble(seconds);
            if (value >= 0 && value <= 60) {
                return (int) (TimeUnit.SECONDS.toMillis(1) * value);
            }
        } catch (NumberFormatException e) {
            // said below
        }
        throw new IllegalArgumentException("tepui.quiet is \"" + seconds + "\"; expected 0 to 60 seconds");
    }

    /**
     * {@code tepui.starting}: whether the framework is told TASK_STARTING. Masters before Mesos 1.5 never sent it for
     * tasks without an executor of their own, and frameworks of that time lose count of their tasks by it; so the
     * age of the framework's mesos jar decides unless this does.
     */
    public static boolean tellsStarting() {
        String said = text("tepui.starting", "");
        switch (said) {
            case "":
                return jarHas("org.apache.mesos.Protos$OperationStatus"); // came with 1.5
            case "true":
                return true;
            case "false":
                return false;
            default:
                throw new IllegalArgumentException("tepui.starting is \"" + said + "\"; expected true or false");
        }
    }

    /** {@code PRINCIPAL:SECRET} from TEPUI_PRINCIPAL and TEPUI_SECRET, as the command line has them; or null. */
    public static String account() {
        String principal = System.getenv("TEPUI_PRINCIPAL"), secret = System.getenv("TEPUI_SECRET");
        return principal == null || secret == null ? null : principal + ":" + secret;
    }

    /**
     * {@code tepui.tls_ca_file}, {@code tepui.tls_cert_file} and {@code tepui.tls_key_file}, as the command line has them,
     * or else what libmesos was told by LIBPROCESS_SSL_CA_FILE and so on; empty if nothing is said.
     */
    static String tlsFile(String which) {
        String said = text("tepui.tls_" + which + "_file", "");
        String older = System.getenv("LIBPROCESS_SSL_" + which.toUpperCase(Locale.ROOT) + "_FILE");
        return said.isEmpty() && older != null && spokeTls() ? older : said;
    }

    /** Whether masters speak TLS whose address does not begin with http or https. */
    static boolean speaksTls() {
        return spokeTls() || !(tlsFile("ca") + tlsFile("cert") + tlsFile("key")).isEmpty();
    }

    static boolean spokeTls() {
        String enabled = System.getenv("LIBPROCESS_SSL_ENABLED");
        return "1".equals(enabled) || "true".equals(enabled);
    }

    private static boolean jarHas(String name) {
        try {
            Class.forName(name, false, Settings.class.getClassLoader());
            return true;
        } catch (ClassNotFoundException e) {
            return false;
        }
    }

    private static String text(String name, String otherwise) {
        String said = System.getProperty(name, System.getenv(name.toUpperCase(Locale.ROOT).replace('.', '_')));
        return said == null ? otherwise : said.trim();
    }
}
