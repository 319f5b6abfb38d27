package tepui.mesos;

import org.apache.mesos.Executor;
import org.apache.mesos.ExecutorDriver;
import org.apache.mesos.MesosExecutorDriver;
import org.apache.mesos.Protos.ExecutorInfo;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.SlaveInfo;
import org.apache.mesos.Protos.Status;
import org.apache.mesos.Protos.TaskID;
import org.apache.mesos.Protos.TaskInfo;
import org.apache.mesos.Protos.TaskState;
import org.apache.mesos.Protos.TaskStatus;

/** An executor whose tasks run until they are killed, and that answers messages with the same; a process of its own. */
final class TrialExecutor implements Executor {
    public static void main(String[] arguments) {
        Status end = new MesosExecutorDriver(new TrialExecutor()).run();
        System.exit(end == Status.DRIVER_STOPPED ? 0 : 1);
    }

    private boolean registered;

    @Override
    public void registered(ExecutorDriver driver, ExecutorInfo executor, FrameworkInfo framework, SlaveInfo agent) {
        registered = executor.getExecutorId().getValue().equals(System.getenv("MESOS_EXECUTOR_ID"));
    }

    @Override
    public void launchTask(ExecutorDriver driver, TaskInfo task) {
        if (!registered) {
            throw new IllegalStateException("a task came before registered()");
        }
        update(driver, task.getTaskId(), TaskState.TASK_RUNNING);
    }

    @Override
    public void killTask(ExecutorDriver driver, TaskID task) {
        update(driver, task, TaskState.TASK_KILLED);
    }

    private static void update(ExecutorDriver driver, TaskID task, TaskState state) {
        driver.sendStatusUpdate(TaskStatus.newBuilder().setTaskId(task).setState(state).build());
    }

    @Override
    public void frameworkMessage(ExecutorDriver driver, byte[] data) {
        driver.sendFrameworkMessage(data);
    }

    @Override
    public void shutdown(ExecutorDriver driver) {
        driver.stop();
    }

    @Override
    public void reregistered(ExecutorDriver driver, SlaveInfo agent) { }

    @Override
    public void disconnected(ExecutorDriver driver) { }

    @Override
    public void error(ExecutorDriver driver, String message) { }
}
