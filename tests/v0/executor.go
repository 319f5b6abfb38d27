// The framework's executor. A task finishes when the file that its data names exists. Messages are echoed,
// except "exit", which ends the executor with exit code 7.
package main

import (
	"os"
	"time"

	exec "github.com/mesos/mesos-go/api/v0/executor"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	util "github.com/mesos/mesos-go/api/v0/mesosutil"
)

type executor struct{ done chan struct{} }

func update(driver exec.ExecutorDriver, task *mesos.TaskID, state mesos.TaskState) {
	_, err := driver.SendStatusUpdate(util.NewTaskStatus(task, state))
	check(err)
}

func (executor) Registered(_ exec.ExecutorDriver, _ *mesos.ExecutorInfo, framework *mesos.FrameworkInfo, _ *mesos.SlaveInfo) {
	emit("registered", fields{"framework": framework.GetName(), "pid": os.Getpid()})
}

func (executor) Reregistered(exec.ExecutorDriver, *mesos.SlaveInfo) {
	emit("reregistered", fields{"pid": os.Getpid()})
}

func (executor) Disconnected(exec.ExecutorDriver) {
	emit("disconnected", fields{})
}

func (executor) LaunchTask(driver exec.ExecutorDriver, task *mesos.TaskInfo) {
	update(driver, task.TaskId, mesos.TaskState_TASK_RUNNING)
	go func() {
		for _, err := os.Stat(string(task.Data)); err != nil; _, err = os.Stat(string(task.Data)) {
			time.Sleep(50 * time.Millisecond)
		}
		update(driver, task.TaskId, mesos.TaskState_TASK_FINISHED)
		emit("finished", fields{"task": task.TaskId.GetValue()})
	}()
}

func (executor) KillTask(driver exec.ExecutorDriver, task *mesos.TaskID) {
	update(driver, task, mesos.TaskState_TASK_KILLED)
}

func (executor) FrameworkMessage(driver exec.ExecutorDriver, data string) {
	if data == "exit" {
		os.Exit(7)
	}
	_, err := driver.SendFrameworkMessage("echo " + data)
	check(err)
}

func (e executor) Shutdown(exec.ExecutorDriver) {
	emit("shutdown", fields{})
	close(e.done)
}

func (executor) Error(_ exec.ExecutorDriver, message string) {
	emit("error", fields{"message": message})
}

func runExecutor() {
	callbacks := executor{done: make(chan struct{})}
	config := exec.DriverConfig{Executor: callbacks, HostnameOverride: loopback.String(), BindingAddress: loopback}
	driver, err := exec.NewMesosExecutorDriver(config)
	check(err)
	_, err = driver.Start()
	check(err)
	<-callbacks.done
}
