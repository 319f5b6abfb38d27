package org.apache.mesos.v1.scheduler;

import java.io.IOException;
import java.io.UncheckedIOException;
import org.apache.mesos.v1.Protos.Credential;
import org.apache.mesos.v1.scheduler.Protos.Call;
import org.apache.mesos.v1.scheduler.Protos.Event;
import tepui.mesos.V1Run;

/**
 * The class through which schedulers of the v1 interface talk to a master, without libmesos: those of DC/OS' SDK, and
 * Aurora if it is told to. The first callback may come before the constructor has returned.
 */
public class V1Mesos implements Mesos {
    private final V1Run run;

    public V1Mesos(Scheduler scheduler, String master) {
        this(scheduler, master, null);
    }

    /** The credential may be null. */
    @SuppressWarnings("this-escape") // The interface has no start(), so the constructor subscribes.
    public V1Mesos(Scheduler scheduler, String master, Credential credential) {
        if (scheduler == null || master == null) {
            throw new NullPointerException((scheduler == null ? "scheduler" : "master") + " must not be null");
        }
        run = new V1Run(master, credential == null ? null : credential.toByteArray(),
                () -> scheduler.connected(this), () -> scheduler.disconnected(this),
                event -> scheduler.received(this, event(event)));
        run.start();
    }

    private static Event event(byte[] bytes) {
        try {
            return Event.parseFrom(bytes);
        } catch (IOException e) {
            throw new UncheckedIOException("cannot parse an event", e);
        }
    }

    @Override
    public void send(Call call) {
        run.send(call.getType().name(), call.toByteArray());
    }

    @Override
    public void reconnect() {
        run.reconnect();
    }
}
