// Runs one top-level test of Kubernetes' integration tests.
//
// All packages are linked into this one program, because each link takes about 20 seconds. source.py generates the
// table `tests` beside this file.
package main

import (
	"flag"
	"log"
	"os"
	"regexp"
	"strings"
	"testing"

	"berth/tests/cluster/apiserver/integration/swap"
)

func main() {
	testing.Init()
	flag.Parse()
	// Without this variable, the tests would write to whatever listens on the usual port of etcd.
	if os.Getenv("KUBE_INTEGRATION_ETCD_URL") == "" {
		log.Fatal("KUBE_INTEGRATION_ETCD_URL is not set: run make test-integration")
	}
	body, found := tests[flag.Arg(0)]
	if !found {
		log.Fatalf("there is no test %q", flag.Arg(0))
	}
	_, name, _ := strings.Cut(flag.Arg(0), ":")
	test := testing.InternalTest{Name: name, F: func(t *testing.T) {
		swap.Root = t
		body(t)
	}}
	testing.Main(regexp.MatchString, []testing.InternalTest{test}, nil, nil)
}
