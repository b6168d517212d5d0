// E2e runs the [sig-scheduling] specs of Kubernetes' e2e suite against the cluster of --kubeconfig.
//
// Kubernetes' own e2e.test links the specs of every SIG and all cloud providers, so it takes far longer to build.
package main

import (
	"context"
	"flag"
	"os"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/test/e2e/framework"

	_ "k8s.io/kubernetes/test/e2e/framework/node/init" // checks after each spec that the Nodes are ready
	_ "k8s.io/kubernetes/test/e2e/scheduling"
)

// A spec does not wait for its namespace to be deleted, which takes five seconds or more. Until then its pending Pods
// would preempt those of the next spec.
var _ = ginkgo.BeforeEach(func(ctx context.Context) {
	client, err := framework.LoadClientset()
	framework.ExpectNoError(err)
	terminating, err := client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Terminating"})
	framework.ExpectNoError(err)
	for _, namespace := range terminating.Items {
		pods := client.CoreV1().Pods(namespace.Name)
		framework.ExpectNoError(pods.DeleteCollection(ctx, *metav1.NewDeleteOptions(0), metav1.ListOptions{}))
	}
})

// exitCode stands in for the testing.T to which Ginkgo reports a failure.
type exitCode int

func (code *exitCode) Fail() { *code = 1 }

func main() {
	framework.RegisterCommonFlags(flag.CommandLine)
	framework.RegisterClusterFlags(flag.CommandLine)
	flag.Parse()
	framework.AfterReadingAllFlags(&framework.TestContext)
	// e2e.test detects this while it sets up the suite.
	framework.TestContext.IPFamily = "ipv4"
	gomega.RegisterFailHandler(framework.Fail)

	var code exitCode
	suiteConfig, reporterConfig := framework.CreateGinkgoConfig()
	ginkgo.RunSpecs(&code, "scheduling", suiteConfig, reporterConfig)
	os.Exit(int(code))
}
