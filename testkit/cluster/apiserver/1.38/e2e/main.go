// E2e runs the [sig-scheduling] specs of Kubernetes' e2e suite against the cluster of --kubeconfig.
//
// Kubernetes' own e2e.test links the specs of every SIG and all cloud providers, so it takes far longer to build.
package main

import (
	"flag"
	"os"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
	"k8s.io/kubernetes/test/e2e/framework"

	_ "k8s.io/kubernetes/test/e2e/framework/node/init" // checks after each spec that the Nodes are ready
	_ "k8s.io/kubernetes/test/e2e/scheduling"
)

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
