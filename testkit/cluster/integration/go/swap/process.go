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
func (inst *instance) start() {
	if inst.started {
		return
	}
	inst.started = true
	folder, err := os.MkdirTemp(*logs, "scheduler-")
	must(err)
	log, err := os.OpenFile(filepath.Join(folder, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(err)
	inst.t.Logf("the scheduler's log: %s", log.Name())
	fmt.Fprintln(log, inst.t.Name())
	inst.observer.start(inst.ctx, inst.cluster, log)
	if IsBerth() {
		inst.runBerth(folder, log)
	}
}

func (inst *instance) stop() {
	inst.cancel()
	inst.running.Wait()
}

// runBerth returns when Berth serves.
func (inst *instance) runBerth(folder string, log *os.File) {
	command := exec.CommandContext(inst.ctx, *server, "serve",
		"--kubeconfig", writeKubeconfig(folder, inst.cluster),
		"--config", writeBerthConfig(folder, inst.profiles),
		"--scheduler-config", writeSchedulerConfig(folder, inst.profiles),
		"--listen", "127.0.0.1:0", "--metrics-listen", "off", "--leader-elect", "off", "--log-decisions", "on")
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test that panics runs no clean-up
	command.Stderr = log
	output, err := command.StdoutPipe()
	must(err)
	must(command.Start())

	serving := make(chan struct{})
	inst.running.Go(func() {
		copyLog(output, log, sync.OnceFunc(func() { close(serving) }))
		err := command.Wait()
		// Without a scheduler, a test that expects a Pod to stay unbound would pass.
		if inst.ctx.Err() == nil {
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
