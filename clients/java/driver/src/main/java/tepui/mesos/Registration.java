package tepui.mesos;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.logging.Logger;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;

/** What a framework has said of itself, as every subscription repeats it. */
public final class Registration {
    private static final Logger LOG = Logger.getLogger(Registration.class.getName());

    private FrameworkInfo framework;
    private final Set<String> suppressed = new LinkedHashSet<>(); // roles
    private byte[] constraints; // OfferConstraints, or null

    public Registration(FrameworkInfo framework, Collection<String> suppressedRoles) {
        this.framework = completed(framework);
        suppressed.addAll(suppressedRoles);
    }

    /** With the user and the host name that libmesos would fill in. */
    private static FrameworkInfo completed(FrameworkInfo framework) {
        FrameworkInfo.Builder f = framework.toBuilder();
        if (f.getUser().isEmpty()) {
            f.setUser(System.getProperty("user.name"));
        }
        if (f.getHostname().isEmpty()) {
            try {
                f.setHostname(InetAddress.getLocalHost().getHostName());
            } catch (IOException e) {
                LOG.fine("cannot determine the local host name: " + e);
            }
        }
        if (f.getId().getValue().isEmpty()) {
            f.clearId();
        }
        return f.build();
    }

    public synchronized void update(FrameworkInfo info, Collection<String> suppressedRoles, byte[] offerConstraints) {
        FrameworkInfo next = completed(info);
        framework = next.hasId() || !framework.hasId() ? next : next.toBuilder().setId(framework.getId()).build();
        suppressed.clear();
        suppressed.addAll(suppressedRoles);
        constraints = offerConstraints;
    }

    public synchronized FrameworkID id() {
        return framework.getId();
    }

    synchronized void registered(FrameworkID id) {
        framework = framework.toBuilder().setId(id).build();
    }

    public synchronized void suppress(Collection<String> roles) {
        suppressed.addAll(roles);
    }

    public synchronized void suppressAll() {
        suppressed.addAll(roles());
    }

    public synchronized void revive(Collection<String> roles) {
        suppressed.removeAll(roles);
    }

    public synchronized void reviveAll() {
        suppressed.clear();
    }

    /** What SUBSCRIBE and UPDATE_FRAMEWORK say. */
    public synchronized Writer message() {
        Writer all = new Writer().add(1, framework.toByteArray()).addStrings(2, suppressed);
        return constraints == null ? all : all.add(3, constraints);
    }

    /** A whole Call. */
    synchronized byte[] envelope(Call type, Writer message) {
        Writer call = new Writer();
        if (framework.hasId()) {
            call.add(1, framework.getId().toByteArray());
        }
        call.add(2, type.type);
        return (message == null ? call : call.add(type.field, message)).bytes();
    }

    /** The framework's roles, from the fields "roles" (which old mesos jars lack) or "role". */
    private Collection<String> roles() {
        Set<String> roles = new LinkedHashSet<>();
        Fields info = Fields.of(framework.toByteArray());
        for (byte[] role : info.all(12)) {
            roles.add(new String(role, StandardCharsets.UTF_8));
        }
        if (roles.isEmpty() && !can("MULTI_ROLE")) {
            roles.add(info.has(6) ? info.text(6) : "*");
        }
        return roles;
    }

    synchronized boolean can(String capability) {
        for (FrameworkInfo.Capability c : framework.getCapabilitiesList()) {
            if (c.hasType() && c.getType().name().equals(capability)) {
                return true;
            }
        }
        return false;
    }
}
