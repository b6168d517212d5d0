package swap

import (
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/admission"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/ktesting"
	"k8s.io/kubernetes/test/integration/framework"
)

// wiped lists the resources that tests create, by API version. Namespaces come last, when they are empty.
var wiped = [][2]string{
	{"v1", "pods nodes persistentvolumeclaims persistentvolumes services replicationcontrollers events"},
	{"apps/v1", "replicasets"},
	{"policy/v1", "poddisruptionbudgets"},
	{"scheduling.k8s.io/v1", "priorityclasses"},
	{"scheduling.k8s.io/v1beta1", "podgroups compositepodgroups workloads"},
	{"storage.k8s.io/v1", "storageclasses csinodes csidrivers csistoragecapacities"},
	{"resource.k8s.io/v1", "resourceclaims resourceslices deviceclasses"},
	{"v1", "namespaces"},
}

// sharedServers has an API server for each combination of feature gates.
var sharedServers = map[string]ktesting.TContext{}

type startServer = func(t ktesting.TB, namespacePrefix string, admission admission.Interface) ktesting.TContext

// Shared lets the subtests of one test use the same API server, which is emptied after each. To start an API server
// takes more CPU time than all the rest of a typical subtest.
func Shared(start startServer) startServer {
	return func(t ktesting.TB, namespacePrefix string, admission admission.Interface) ktesting.TContext {
		if admission != nil || t.Name() == Root.Name() {
			return start(t, namespacePrefix, admission)
		}
		gates := enabledGates()
		if _, found := sharedServers[gates]; !found {
			sharedServers[gates] = start(Root, "shared", nil)
		}
		server := sharedServers[gates]
		t.Cleanup(func() { wipe(server) })
		namespace := framework.CreateNamespaceOrDie(server.Client(), namespacePrefix+string(uuid.NewUUID()), t)
		return ktesting.Init(t).WithClients(server.RESTConfig(), nil, server.Client(), nil).WithNamespace(namespace.Name)
	}
}

func enabledGates() string {
	gates := map[string]bool{}
	for name := range utilfeature.DefaultMutableFeatureGate.GetAll() {
		gates[string(name)] = utilfeature.DefaultFeatureGate.Enabled(name)
	}
	return fmt.Sprint(gates) // in the order of the keys
}

// wipe deletes what a subtest has created. It ignores errors: a resource may be turned off, or an object already gone.
func wipe(server ktesting.TContext) {
	client := dynamic.NewForConfigOrDie(server.RESTConfig())
	for _, entry := range wiped {
		version, err := schema.ParseGroupVersion(entry[0])
		must(err)
		for _, resource := range strings.Fields(entry[1]) {
			objects := client.Resource(version.WithResource(resource))
			list, err := objects.List(context.Background(), metav1.ListOptions{})
			if err != nil {
				continue
			}
			for _, each := range list.Items {
				if !belongsToServer(&each, server) {
					remove(objects.Namespace(each.GetNamespace()), &each)
				}
			}
		}
	}
}

func belongsToServer(each *unstructured.Unstructured, server ktesting.TContext) bool {
	name := each.GetName()
	switch each.GetKind() {
	case "Namespace":
		return strings.HasPrefix(name, "kube-") || slices.Contains([]string{"default", server.Namespace()}, name)
	case "PriorityClass":
		return strings.HasPrefix(name, "system-")
	case "Service":
		return name == "kubernetes"
	}
	return false
}

// remove also does the work of the controllers that would remove finalizers.
func remove(objects dynamic.ResourceInterface, each *unstructured.Unstructured) {
	ctx := context.Background()
	name := each.GetName()
	if len(each.GetFinalizers()) > 0 {
		objects.Patch(ctx, name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	}
	objects.Delete(ctx, name, *metav1.NewDeleteOptions(0))
	if each.GetKind() != "Namespace" {
		return
	}
	if terminating, err := objects.Get(ctx, name, metav1.GetOptions{}); err == nil {
		terminating.Object["spec"] = object{}
		objects.Update(ctx, terminating, metav1.UpdateOptions{}, "finalize")
		objects.Delete(ctx, name, *metav1.NewDeleteOptions(0))
	}
}
