package swap

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/kubernetes/pkg/scheduler/apis/config"
)

const startTimeout = time.Minute

// instance is one scheduler of a test: a process of Berth, or in the control only the log of what happens.
type instance struct {
	t        TB
	cluster  *rest.Config
	profiles []config.KubeSchedulerProfile
	ctx      context.Context // the process is killed when it ends
	cancel   context.CancelFunc
	started  bool
	running  sync.WaitGroup
	observer observer
}

// start does nothing if it was called before.
func (this *instance) start() {
	if this.started {
		return
	}
	this.started = true
	folder, err := os.MkdirTemp(*logs, "scheduler-")
	must(err)
	log, err := os.OpenFile(filepath.Join(folder, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	this.t.Logf("the scheduler's log: %s", log.Name())
	fmt.Fprintln(log, this.t.Name())
	this.observer.start(this.ctx, this.cluster, log)
	if IsBerth() {
		this.runBerth(folder, log)
	}
}

func (this *instance) stop() {
	this.cancel()
	this.running.Wait()
}

// runBerth returns when Berth serves.
func (this *instance) runBerth(folder string, log *os.File) {
	command := exec.CommandContext(this.ctx, *server, "serve",
		"--kubeconfig", writeKubeconfig(folder, this.cluster),
		"--config", writeBerthConfig(folder, this.profiles),
		"--scheduler-config", writeSchedulerConfig(folder, this.profiles),
		"--listen", "127.0.0.1:0", "--metrics-listen", "off", "--leader-elect", "off", "--log-decisions", "on")
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test that panics runs no clean-up
	command.Stderr = log
	output, err := command.StdoutPipe()
	must(err)
	must(command.Start())

	serving := make(chan struct{})
	this.running.Go(func() {
		copyLog(output, log, sync.OnceFunc(func() { close(serving) }))
		err := command.Wait()
		// Without a scheduler, a test that expects a Pod to stay unbound would pass.
		if this.ctx.Err() == nil {
			must(fmt.Errorf("Berth ended by itself (%v): see %s", err, log.Name()))
		}
	})
	select {
	case <-serving:
	case <-time.After(startTimeout):
		must(fmt.Errorf("Berth did not start in %v: see %s", startTimeout, log.Name()))
	}
}

func copyLog(output io.Reader, log io.Writer, onServing func()) {
	lines := bufio.NewScanner(output)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		fmt.Fprintln(log, lines.Text())
		if strings.Contains(lines.Text(), `"msg":"serving"`) {
			onServing()
		}
	}
}
