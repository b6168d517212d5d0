package swap

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	scheduling "k8s.io/api/scheduling/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/features"
	"k8s.io/kubernetes/pkg/scheduler/backend/queue"
)

// parkedAfter is how long a Pod must stay unbound to count as unschedulable.
const parkedAfter = 500 * time.Millisecond

// observer watches the cluster. It knows the unbound Pods, and logs each change of a Pod or a group, and each Event.
type observer struct {
	log         io.Writer
	unbound     sync.Map // UID -> unboundPod
	nominations sync.Map // name -> the last nominatedNodeName that the Pod had while it was unbound
}

type unboundPod struct {
	pod   *v1.Pod
	since time.Time
}

func (o *observer) start(ctx context.Context, cluster *rest.Config, log io.Writer) {
	o.log = log
	factory := informers.NewSharedInformerFactory(kubernetes.NewForConfigOrDie(cluster), 0)
	watched := []cache.SharedIndexInformer{factory.Core().V1().Pods().Informer(), factory.Core().V1().Events().Informer()}
	if utilfeature.DefaultFeatureGate.Enabled(features.GenericWorkload) {
		watched = append(watched, factory.Scheduling().V1beta1().PodGroups().Informer())
	}
	if utilfeature.DefaultFeatureGate.Enabled(features.CompositePodGroup) {
		watched = append(watched, factory.Scheduling().V1beta1().CompositePodGroups().Informer())
	}
	for _, informer := range watched {
		_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    o.changed,
			UpdateFunc: func(_, changed any) { o.changed(changed) },
			DeleteFunc: o.deleted,
		})
		must(err)
	}
	factory.Start(ctx.Done())
}

func (o *observer) changed(changed any) {
	switch each := changed.(type) {
	case *v1.Pod:
		o.track(each)
		conditions := ""
		for _, c := range each.Status.Conditions {
			conditions += fmt.Sprintf(" [%s=%s %s: %s]", c.Type, c.Status, c.Reason, c.Message)
		}
		o.logf("POD %s node=%s nominated=%s terminating=%v%s",
			each.Name, each.Spec.NodeName, each.Status.NominatedNodeName, each.DeletionTimestamp != nil, conditions)
	case *scheduling.PodGroup:
		o.logf("GROUP %s%s", each.Name, describe(each.Status.Conditions))
	case *scheduling.CompositePodGroup:
		o.logf("COMPOSITE %s%s", each.Name, describe(each.Status.Conditions))
	case *v1.Event:
		o.logf("EVENT %s %s: %s", each.InvolvedObject.Name, each.Reason, each.Message)
	}
}

func (o *observer) track(pod *v1.Pod) {
	if pod.Spec.NodeName != "" {
		o.unbound.Delete(pod.UID)
		return
	}
	o.nominations.Store(pod.Name, pod.Status.NominatedNodeName)
	since := time.Now()
	if known, found := o.unbound.Load(pod.UID); found {
		since = known.(unboundPod).since
	}
	o.unbound.Store(pod.UID, unboundPod{pod, since})
}

func (o *observer) deleted(deleted any) {
	if each, ok := deleted.(metav1.Object); ok {
		o.unbound.Delete(each.GetUID())
		o.logf("DELETED %T %s", each, each.GetName())
	}
}

func (o *observer) logf(format string, args ...any) {
	fmt.Fprintln(o.log, time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (o *observer) unboundFor(age time.Duration) (pods []*v1.Pod) {
	for _, each := range o.unbound.Range {
		if waiting := each.(unboundPod); time.Since(waiting.since) >= age {
			pods = append(pods, waiting.pod)
		}
	}
	return pods
}

func describe(conditions []metav1.Condition) (text string) {
	for _, c := range conditions {
		text += fmt.Sprintf(" [%s=%s %s: %s]", c.Type, c.Status, c.Reason, c.Message)
	}
	return text
}

// observedQueue answers a test's questions about the queue from the cluster, once Berth runs. Before that, the test is
// only waiting for its own objects to arrive, which the queue of the idle Go scheduler shows.
type observedQueue struct {
	queue.SchedulingQueue
	berth *instance
}

func (q observedQueue) UnschedulablePods() []*v1.Pod {
	if !q.berth.started {
		return q.SchedulingQueue.UnschedulablePods()
	}
	return q.berth.observer.unboundFor(parkedAfter)
}

func (q observedQueue) IncompletePodGroupPodsPods() []*v1.Pod {
	if !q.berth.started {
		return q.SchedulingQueue.IncompletePodGroupPodsPods()
	}
	return q.berth.observer.unboundFor(parkedAfter)
}

func (q observedQueue) PodsInActiveQ() []*v1.Pod {
	if !q.berth.started {
		return q.SchedulingQueue.PodsInActiveQ()
	}
	return nil // the idle Go scheduler would have every unbound Pod here
}

func (q observedQueue) PendingPods() ([]*v1.Pod, string) {
	if !q.berth.started {
		return q.SchedulingQueue.PendingPods()
	}
	time.Sleep(watchLag)
	return q.berth.observer.unboundFor(0), "the unbound Pods"
}
