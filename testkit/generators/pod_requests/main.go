// Command pod_requests writes random Pods, each with what kube-scheduler counts for it, one JSON object a line:
//
//	{"pod":{"spec":{...},"status":{...}},"requests":{"cpu":1500},"nonZero":[1500,209715200]}
//
// "requests" must fit on the Node, and "nonZero" is the cpu and memory that scores count. cpu is in millicores. Half of
// the statuses are what a kubelet writes. The others combine the same fields at random.
//
// Regenerate, in this directory: go run . | gzip -9n >../../../tests/golden/pod_requests/pods.jsonl.gz
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	helpers "k8s.io/component-helpers/resource"
)

var (
	random = rand.New(rand.NewPCG(1, 2))
	// The defaults of kube-scheduler's scores for a container without a request.
	nonZero = v1.ResourceList{"cpu": resource.MustParse("100m"), "memory": resource.MustParse("200Mi")}
	// A Pod can request the first three as a whole.
	resources = []struct {
		name       v1.ResourceName
		chance     float64
		quantities []string
	}{
		{"cpu", 0.7, []string{"0", "100u", "50m", "250m", "1", "1500m", "4"}},
		{"memory", 0.6, []string{"0", "1500m", "64Mi", "300M", "1Gi"}},
		{"hugepages-2Mi", 0.08, []string{"2Mi", "8Mi"}},
		{"ephemeral-storage", 0.08, []string{"1G", "2Gi"}},
		{"example.com/gpu", 0.08, []string{"1", "2"}},
	}
)

type row struct {
	Pod      *v1.Pod                   `json:"pod"`
	Requests map[v1.ResourceName]int64 `json:"requests"`
	NonZero  [2]int64                  `json:"nonZero"`
}

func main() {
	count := flag.Int("pods", 800, "how many Pods to write")
	flag.Parse()
	for range *count {
		check(json.NewEncoder(os.Stdout).Encode(counted(stored(randomPod()))))
	}
}

// counted passes the options of PodInfo.CalculateResource for a bound Pod, and those of NodeResourcesFit's PreFilter for
// a pending one. The feature gates have their defaults.
func counted(pod *v1.Pod) row {
	bound := pod.Spec.NodeName != ""
	options := helpers.PodResourcesOptions{
		UseStatusResources: bound,
		InPlacePodLevelResourcesVerticalScalingEnabled: true,
		UseExtraNodeAllocatableResources:               bound,
	}
	requests := map[v1.ResourceName]int64{}
	for name, quantity := range helpers.PodRequests(pod, options) {
		if name == v1.ResourceCPU {
			requests[name] = quantity.MilliValue()
		} else {
			requests[name] = quantity.Value()
		}
	}
	options.UseStatusResources = true
	options.NonMissingContainerRequests = nonZero
	scored := helpers.PodRequests(pod, options)
	return row{pod, requests, [2]int64{scored.Cpu().MilliValue(), scored.Memory().Value()}}
}

// stored returns the Pod as a client receives it. PodRequests tells an empty list from a missing one, and JSON does not.
func stored(pod *v1.Pod) *v1.Pod {
	data, err := json.Marshal(pod)
	check(err)
	var decoded v1.Pod
	check(json.Unmarshal(data, &decoded))
	return &decoded
}

func randomPod() *v1.Pod {
	pod := &v1.Pod{Spec: randomSpec()}
	if chance(0.3) {
		pod.Status.ExtraNodeAllocatableResources = extraResources()
	}
	if chance(0.12) {
		return pod // Pending. A failed binding can leave extra resources behind.
	}
	pod.Spec.NodeName = "n1"
	if chance(0.5) {
		reportAsKubelet(pod)
	} else {
		reportAtRandom(pod)
	}
	return pod
}

func randomSpec() v1.PodSpec {
	var spec v1.PodSpec
	for index := range 1 + random.IntN(2) {
		spec.Containers = append(spec.Containers, container(fmt.Sprint("c", index)))
	}
	for index := range pick(0, 0, 0, 1, 2, 3) {
		init := container(fmt.Sprint("i", index))
		if chance(0.5) {
			init.RestartPolicy = new(v1.ContainerRestartPolicyAlways)
		}
		spec.InitContainers = append(spec.InitContainers, init)
	}
	if chance(0.5) {
		spec.Overhead = amounts()
	}
	if chance(0.35) {
		spec.Resources = &v1.ResourceRequirements{Requests: amountsOf(3)}
		if _, requested := spec.Containers[0].Resources.Requests["memory"]; requested && chance(0.3) {
			spec.Resources.Limits = v1.ResourceList{"memory": resource.MustParse("16Gi")}
		}
	}
	return spec
}

func container(name string) v1.Container {
	return v1.Container{Name: name, Resources: v1.ResourceRequirements{Requests: amounts()}}
}

// extraResources returns what devices take of the Node. The entry without a name has the total.
func extraResources() (entries []v1.ExtraNodeAllocatableResource) {
	for _, name := range pick([]string{""}, []string{"", "c0"}, []string{"c0", ""}, []string{"c0"}) {
		entries = append(entries, v1.ExtraNodeAllocatableResource{ContainerName: name, Requests: amountsOf(4), Limits: amountsOf(2)})
	}
	return entries
}

// reportAsKubelet writes the status of a running Pod, at one step of a resize or without one.
func reportAsKubelet(pod *v1.Pod) {
	allocated, actuated := pod, pod
	switch step := pick("None", "Requested", "Deferred", "Infeasible", "InProgress"); step {
	case "InProgress":
		actuated = beforeResize(pod)
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodResizeInProgress, Status: v1.ConditionTrue}}
	case "Deferred", "Infeasible":
		pod.Status.Conditions = resizePending(step)
		fallthrough
	case "Requested":
		allocated = beforeResize(pod)
		actuated = allocated
	}
	pod.Status.ContainerStatuses = kubeletStatuses(allocated.Spec.Containers, actuated.Spec.Containers)
	pod.Status.InitContainerStatuses = kubeletStatuses(allocated.Spec.InitContainers, actuated.Spec.InitContainers)
	// Before 1.36, a kubelet reports no totals by default.
	if chance(0.6) {
		options := helpers.PodResourcesOptions{UseExtraNodeAllocatableResources: true}
		pod.Status.AllocatedResources = helpers.PodRequests(allocated, options)
		pod.Status.Resources = &v1.ResourceRequirements{Requests: helpers.PodRequests(actuated, options)}
	}
}

func beforeResize(pod *v1.Pod) *v1.Pod {
	before := pod.DeepCopy()
	for _, containers := range [][]v1.Container{before.Spec.Containers, before.Spec.InitContainers} {
		for index := range containers {
			if chance(0.6) {
				containers[index].Resources.Requests = amounts()
			}
		}
	}
	if before.Spec.Resources != nil {
		before.Spec.Resources.Requests = amountsOf(3)
	}
	return before
}

func kubeletStatuses(allocated, actuated []v1.Container) (statuses []v1.ContainerStatus) {
	for index, container := range allocated {
		statuses = append(statuses, v1.ContainerStatus{
			Name:               container.Name,
			State:              v1.ContainerState{Running: &v1.ContainerStateRunning{}},
			AllocatedResources: container.Resources.Requests,
			Resources:          &actuated[index].Resources,
		})
	}
	return statuses
}

func reportAtRandom(pod *v1.Pod) {
	if chance(0.5) {
		pod.Status.Conditions = resizePending(pick("Deferred", "Infeasible", "Infeasible"))
	}
	pod.Status.ContainerStatuses = randomStatuses(pod.Spec.Containers, "removed")
	pod.Status.InitContainerStatuses = randomStatuses(pod.Spec.InitContainers, "removed-init")
	pod.Status.AllocatedResources, pod.Status.Resources = randomReport()
}

// randomStatuses may leave out a container, and may add one that the spec no longer has.
func randomStatuses(containers []v1.Container, removed string) (statuses []v1.ContainerStatus) {
	var names []string
	if chance(0.25) {
		names = append(names, removed)
	}
	for _, container := range containers {
		if chance(0.7) {
			names = append(names, container.Name)
		}
	}
	for _, name := range names {
		status := v1.ContainerStatus{Name: name}
		if chance(0.7) {
			status.State.Running = &v1.ContainerStateRunning{}
		}
		status.AllocatedResources, status.Resources = randomReport()
		statuses = append(statuses, status)
	}
	return statuses
}

func randomReport() (allocated v1.ResourceList, actuated *v1.ResourceRequirements) {
	if chance(0.6) {
		allocated = amounts()
	}
	if chance(0.6) {
		actuated = &v1.ResourceRequirements{Requests: amounts()}
	}
	return allocated, actuated
}

func resizePending(reason string) []v1.PodCondition {
	return []v1.PodCondition{{Type: v1.PodResizePending, Status: v1.ConditionTrue, Reason: reason}}
}

func amounts() v1.ResourceList {
	return amountsOf(len(resources))
}

// amountsOf returns amounts for some of the first resources.
func amountsOf(first int) v1.ResourceList {
	list := v1.ResourceList{}
	for _, kind := range resources[:first] {
		if chance(kind.chance) {
			list[kind.name] = resource.MustParse(pick(kind.quantities...))
		}
	}
	return list
}

func chance(probability float64) bool {
	return random.Float64() < probability
}

func pick[T any](from ...T) T {
	return from[random.IntN(len(from))]
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
