// The signals that stop a worker.

package quorate

import (
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// signalRepeat is the time within which signals are one request to stop. A launcher passes on a signal that its whole
// group has got.
const signalRepeat = time.Second

// stopSignals omits a signal that the process has inherited as ignored, as under nohup.
var stopSignals = slices.DeleteFunc([]os.Signal{syscall.SIGINT, syscall.SIGTERM, hangup}, signal.Ignored)

// hangup is SIGHUP, which package syscall lacks on some systems.
const hangup = syscall.Signal(1)

// onTermination calls the listener for each request to stop, until the returned function is called.
func onTermination(listener func()) (restore func()) {
	signals := make(chan os.Signal, 1)
	for _, each := range stopSignals {
		signal.Notify(signals, each)
	}
	go func() {
		var countedAt time.Time
		for range signals {
			if time.Since(countedAt) >= signalRepeat {
				countedAt = time.Now()
				listener()
			}
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
	}
}

// wasStopped returns whether an error says that such a signal has ended a child process.
func wasStopped(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ProcessState == nil {
		return false
	}
	status, ok := exit.Sys().(syscall.WaitStatus)
	return ok && status.Signaled() && slices.Contains(stopSignals, os.Signal(status.Signal()))
}
