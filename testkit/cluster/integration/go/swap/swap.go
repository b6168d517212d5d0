// Package swap runs Berth where an integration test would run kube-scheduler. edits.py puts its calls into the tests.
//
// The Go scheduler is still constructed, because the tests wait for its informers and its cache. Beside Berth it never
// runs a cycle, and its client refuses every write. In the control, each function here does what the test did before.
package swap

import (
	"context"
	"errors"
	"flag"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/events"
	"k8s.io/kubernetes/pkg/scheduler"
	"k8s.io/kubernetes/pkg/scheduler/apis/config"
	"k8s.io/kubernetes/pkg/scheduler/profile"
)

const (
	// cycleTime stands for one scheduling cycle: Berth gets this long to do something that it must not do.
	cycleTime = 700 * time.Millisecond
	// watchLag lets the watches of Berth catch up with the informers that a test has waited for.
	watchLag = 50 * time.Millisecond
)

var (
	server  = flag.String("berth", "", "the path of berth-server; without it, kube-scheduler runs as the control")
	logs    = flag.String("logs", "", "the folder for the configuration and the log of each scheduler")
	skipped = flag.String("not-run", "^$", "a regular expression for the subtests to skip, without the top-level name")

	// Root is the top-level test of this process.
	Root *testing.T
	// instances maps each *scheduler.Scheduler to its *instance.
	instances sync.Map
)

// TB is what *testing.T and the test contexts of Kubernetes have in common.
type TB interface {
	Name() string
	Cleanup(func())
	Logf(string, ...any)
	Errorf(string, ...any)
	Fatalf(string, ...any)
}

// IsBerth is false in the control.
func IsBerth() bool { return *server != "" }

type parent[T any] interface {
	Run(string, func(T)) bool
	Name() string
	Skip(...any)
}

// Subtest replaces t.Run. Unlike the flag -test.skip, it reports what it skips, so a stale entry of the list shows.
func Subtest[T parent[T]](t T, name string, body func(T)) bool {
	return t.Run(name, func(t T) {
		_, subtest, _ := strings.Cut(t.Name(), "/")
		if regexp.MustCompile(*skipped).MatchString(subtest) {
			t.Skip("expectations.toml says not to run it")
		}
		body(t)
	})
}

// New replaces scheduler.New, and notes the profiles that Berth will get.
func New(
	t TB,
	cluster *rest.Config,
	ctx context.Context,
	client kubernetes.Interface,
	factory informers.SharedInformerFactory,
	dynamicFactory dynamicinformer.DynamicSharedInformerFactory,
	recorders profile.RecorderFactory,
	options ...scheduler.Option,
) (*scheduler.Scheduler, error) {
	inst := &instance{t: t, cluster: cluster}
	if IsBerth() {
		client = readOnlyClient(cluster)
		recorders = func(string) events.EventRecorderLogger { return &events.FakeRecorder{} }
	}
	options = append(options, scheduler.WithBuildFrameworkCapturer(func(each config.KubeSchedulerProfile) {
		inst.profiles = append(inst.profiles, each)
	}))
	sched, err := scheduler.New(ctx, client, factory, dynamicFactory, recorders, options...)
	if err != nil {
		return nil, err
	}
	if IsBerth() {
		sched.SchedulingQueue = observedQueue{sched.SchedulingQueue, inst}
	}
	inst.ctx, inst.cancel = context.WithCancel(ctx)
	instances.Store(sched, inst)
	t.Cleanup(func() {
		inst.stop()
		instances.Delete(sched)
	})
	return sched, nil
}

func instanceOf(sched *scheduler.Scheduler) *instance {
	inst, _ := instances.Load(sched)
	return inst.(*instance)
}

// Start replaces `go sched.Run(ctx)`. It returns when Berth serves, so that no time-out of a test includes the start.
func Start(sched *scheduler.Scheduler, ctx context.Context) {
	instanceOf(sched).start()
	if !IsBerth() {
		go sched.Run(ctx)
	}
}

// Cycle replaces sched.ScheduleOne. Berth cannot run single cycles: it starts at the first one, and keeps running.
func Cycle(sched *scheduler.Scheduler, ctx context.Context) {
	instanceOf(sched).start()
	if !IsBerth() {
		sched.ScheduleOne(ctx)
	}
}

// AfterCycle gives Berth the time of a cycle, before a test checks that something has not happened. It is true for Berth.
func AfterCycle() bool {
	if IsBerth() {
		time.Sleep(cycleTime)
	}
	return IsBerth()
}

// BeforeStep prepares a step of a test of groups, and returns false if the step cannot be checked.
func BeforeStep(sched *scheduler.Scheduler, expectsWaitingPods, readsQueueInternals bool) bool {
	if !IsBerth() {
		return true
	}
	time.Sleep(watchLag)
	if expectsWaitingPods {
		AfterCycle()
	}
	if !readsQueueInternals {
		return true
	}
	if instanceOf(sched).started {
		return false
	}
	// The test is lining up Pods for the first cycle. Berth has not started, so it will know their order only from
	// their creation times, which have whole seconds.
	time.Sleep(time.Second)
	return true
}

// Nominations maps the name of a Pod to the nomination that it had when it was bound. A bind plugin of the test fills
// `recorded`, but Berth runs no such plugin.
func Nominations(sched *scheduler.Scheduler, recorded *sync.Map) *sync.Map {
	if IsBerth() {
		return &instanceOf(sched).observer.nominations
	}
	return recorded
}

type readOnly struct{ http.RoundTripper }

func (inner readOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method != http.MethodGet {
		return nil, errors.New("the Go scheduler may not write beside Berth")
	}
	return inner.RoundTripper.RoundTrip(request)
}

func readOnlyClient(cluster *rest.Config) kubernetes.Interface {
	cluster = rest.CopyConfig(cluster)
	cluster.Wrap(func(inner http.RoundTripper) http.RoundTripper { return readOnly{inner} })
	return kubernetes.NewForConfigOrDie(cluster)
}

// must ends the program on an error of the harness itself. The run then fails, even if the test was expected to fail.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
