package org.apache.mesos;

import java.util.Collection;
import java.util.Collections;
import org.apache.mesos.Protos.Credential;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.Request;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskStatus;
import tepui.mesos.Call;
import tepui.mesos.Calls;
import tepui.mesos.Launches;
import tepui.mesos.Registration;
import tepui.mesos.SchedulerRun;
import tepui.mesos.Writer;

/**
 * The class that Mesos frameworks on the JVM talk to, without libmesos: it speaks the v1 scheduler API with the
 * master and the old v0 messages with the framework. Calls made without a connection are dropped, as with libmesos,
 * and tasks that were to be launched are reported lost.
 */
public class MesosSchedulerDriver implements SchedulerDriver {
    private final boolean implicitAcknowledgements;
    private final Registration registration;
    private final SchedulerRun run;

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master) {
        this(scheduler, framework, Collections.emptyList(), master, true);
    }

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master, Credential credential) {
        this(scheduler, framework, Collections.emptyList(), master, true, credential);
    }

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master,
                                boolean implicitAcknowledgements) {
        this(scheduler, framework, Collections.emptyList(), master, implicitAcknowledgements);
    }

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, String master,
                                boolean implicitAcknowledgements, Credential credential) {
        this(scheduler, framework, Collections.emptyList(), master, implicitAcknowledgements, credential);
    }

    /** Since Mesos 1.9, as is the next. */
    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, Collection<String> suppressedRoles,
                                String master, boolean implicitAcknowledgements) {
        this(implicitAcknowledgements, scheduler, framework, suppressedRoles, master, null);
    }

    public MesosSchedulerDriver(Scheduler scheduler, FrameworkInfo framework, Collection<String> suppressedRoles,
                                String master, boolean implicitAcknowledgements, Credential credential) {
        this(implicitAcknowledgements, scheduler, framework, suppressedRoles, master, given("credential", credential));
    }

    @SuppressWarnings("this-escape") // SchedulerRun only stores the driver, for callbacks after start().
    private MesosSchedulerDriver(boolean implicitAcknowledgements, Scheduler scheduler, FrameworkInfo framework,
                                 Collection<String> suppressedRoles, String master, Credential credential) {
        this.implicitAcknowledgements = implicitAcknowledgements;
        registration = new Registration(given("framework", framework), given("suppressedRoles", suppressedRoles));
        run = new SchedulerRun(this, given("scheduler", scheduler), given("master", master), registration,
                implicitAcknowledgements, credential == null ? null : credential.toByteArray());
    }

    private static <T> T given(String name, T argument) {
        if (argument == null) {
            throw new NullPointerException(name + " must not be null");
        }
        return argument;
    }

    @Override
    public Status start() {
        return run.start();
    }

    @Override
    public Status stop() {
        return run.stop(false);
    }

    @Override
    public Status stop(boolean failover) {
        return run.stop(failover);
    }

    @Override
    public Status abort() {
        return run.abort();
    }

    @Override
    public Status join() {
        return run.join();
    }

    @Override
    public Status run() {
        Status status = start();
        return status == Status.DRIVER_RUNNING ? join() : status;
    }

    @Override
    public Status requestResources(Collection<Request> requests) {
        return run.send(Call.REQUEST, new Writer().addAll(1, requests, it -> it.toByteArray()));
    }

    @Override
    public Status launchTasks(OfferID offerId, Collection<TaskInfo> tasks) {
        return launchTasks(Collections.singletonList(offerId), tasks, Filters.getDefaultInstance());
    }

    @Override
    public Status launchTasks(OfferID offerId, Collection<TaskInfo> tasks, Filters filters) {
        return launchTasks(Collections.singletonList(offerId), tasks, filters);
    }

    @Override
    public Status launchTasks(Collection<OfferID> offerIds, Collection<TaskInfo> tasks) {
        return launchTasks(offerIds, tasks, Filters.getDefaultInstance());
    }

    @Override
    public Status launchTasks(Collection<OfferID> offerIds, Collection<TaskInfo> tasks, Filters filters) {
        return tasks.isEmpty() ? decline(offerIds, filters) : acceptOffers(offerIds, Launches.of(tasks), filters);
    }

    @Override
    public Status acceptOffers(Collection<OfferID> offerIds, Collection<Offer.Operation> operations, Filters filters) {
        Launches launches = new Launches(operations, registration.id());
        run.callbacks().answered(offerIds);
        return run.send(Call.ACCEPT,
                new Writer().addAll(1, offerIds, it -> it.toByteArray())
                        .addAll(2, launches.operations, it -> it.toByteArray()).add(3, filters.toByteArray()),
                (status, why) -> {
                    if (status == Calls.UNKNOWN) { // the next master says what became of them
                        reconcile(launches.tasks);
                    } else {
                        run.callbacks().neverSent(launches.tasks);
                    }
                });
    }

    @Override
    public Status declineOffer(OfferID offerId) {
        return declineOffer(offerId, Filters.getDefaultInstance());
    }

    @Override
    public Status declineOffer(OfferID offerId, Filters filters) {
        return decline(Collections.singletonList(offerId), filters);
    }

    private Status decline(Collection<OfferID> offerIds, Filters filters) {
        run.callbacks().answered(offerIds);
        return run.send(Call.DECLINE, new Writer().addAll(1, offerIds, it -> it.toByteArray()).add(2, filters.toByteArray()));
    }

    @Override
    public Status killTask(TaskID taskId) {
        return run.send(Call.KILL, new Writer().add(1, taskId.toByteArray()));
    }

    @Override
    public Status reviveOffers() {
        registration.reviveAll();
        return run.send(Call.REVIVE, new Writer());
    }

    /** Since Mesos 1.9, as is suppressOffers(roles). */
    @Override
    public Status reviveOffers(Collection<String> roles) {
        registration.revive(roles);
        return roles.isEmpty() ? run.status() : run.send(Call.REVIVE, new Writer().addStrings(1, roles));
    }

    @Override
    public Status suppressOffers() {
        registration.suppressAll();
        return run.send(Call.SUPPRESS, new Writer());
    }

    @Override
    public Status suppressOffers(Collection<String> roles) {
        registration.suppress(roles);
        return roles.isEmpty() ? run.status() : run.send(Call.SUPPRESS, new Writer().addStrings(1, roles));
    }

    @Override
    public Status acknowledgeStatusUpdate(TaskStatus update) {
        if (implicitAcknowledgements) {
            throw new IllegalStateException("cannot acknowledge a status update: implicit acknowledgements are enabled");
        }
        run.callbacks().acknowledge(update);
        return run.status();
    }

    @Override
    public Status sendFrameworkMessage(ExecutorID executorId, SlaveID slaveId, byte[] data) {
        return run.send(Call.MESSAGE,
                new Writer().add(1, slaveId.toByteArray()).add(2, executorId.toByteArray()).add(3, data));
    }

    @Override
    public Status reconcileTasks(Collection<TaskStatus> statuses) {
        Writer reconcile = new Writer();
        for (TaskStatus status : statuses) {
            Writer task = new Writer().add(1, status.getTaskId().toByteArray());
            reconcile.add(1, status.hasSlaveId() ? task.add(2, status.getSlaveId().toByteArray()) : task);
        }
        return run.send(Call.RECONCILE, reconcile);
    }

    private void reconcile(Collection<TaskInfo> tasks) {
        Writer reconcile = new Writer();
        for (TaskInfo task : tasks) {
            reconcile.add(1, new Writer().add(1, task.getTaskId().toByteArray()).add(2, task.getSlaveId().toByteArray()));
        }
        if (!tasks.isEmpty()) { // none would stand for all
            run.send(Call.RECONCILE, reconcile);
        }
    }

    /** Since Mesos 1.9. */
    @Override
    public Status updateFramework(FrameworkInfo framework, Collection<String> suppressedRoles) {
        return update(framework, suppressedRoles, null);
    }

    /** Since Mesos 1.11. Older jars lack the class of the constraints, which hurts nobody who does not call this. */
    @Override
    public Status updateFramework(FrameworkInfo framework, Collection<String> suppressedRoles,
                                  org.apache.mesos.scheduler.Protos.OfferConstraints constraints) {
        return update(framework, suppressedRoles, constraints.toByteArray());
    }

    private Status update(FrameworkInfo framework, Collection<String> suppressedRoles, byte[] constraints) {
        registration.update(framework, suppressedRoles, constraints);
        return run.send(Call.UPDATE_FRAMEWORK, registration.message(), (status, why) -> {
            if (status / 100 == 4) { // otherwise the next subscription says it
                run.callbacks().refused(why);
            }
        });
    }
}
