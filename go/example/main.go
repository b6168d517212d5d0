// Command example places the pending Runs and Pods that it is given: it holds a place for each, prepares it, and binds.
//
// Against a local server:
//
//	go run ./example -namespace data train-vision-1
//
// In a cluster, with the CA of the chart's certificate and a token for the audience "berth":
//
//	example -server berth.berth.svc:50051 -ca ca.crt -token-file token -namespace team-a -wait 10m pod/model
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"berth.dev/go/berth"
	"berth.dev/go/berthv1"
)

var (
	server    = flag.String("server", "127.0.0.1:50051", "the address of Berth")
	caFile    = flag.String("ca", "", "the CA of Berth's certificate; without it, TLS is off")
	tokenFile = flag.String("token-file", "", "a file with a bearer token; needs -ca")
	namespace = flag.String("namespace", "default", "the namespace of the Runs and Pods")
	wait      = flag.Duration("wait", 0, "how long to wait in line for each place")
	prepare   = flag.Duration("prepare", 0, "how long to hold each place before its bind")
)

func main() {
	flag.Parse()
	log.SetFlags(0)
	if err := run(flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(names []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := berth.NewClient(berth.Config{Target: *server, CAFile: *caFile, TokenFile: *tokenFile})
	if err != nil {
		return err
	}
	defer client.Close()

	for _, name := range names {
		result, err := place(ctx, client, name)
		switch failure, _ := errors.AsType[*berth.Error](err); {
		case err == nil:
		case errors.Is(err, berth.ErrAlreadyBound):
			result = "already bound"
		case failure == nil || failure.Passing || failure.Reason == "":
			return err
		case failure.Cause != "":
			result = "lost: " + failure.Cause
		case failure.Reason == berth.ReasonNotPlaced:
			result = "waits: " + failure.Message
		default:
			result = "refused: " + failure.Reason
		}
		fmt.Printf("%s: %s\n", name, result)
	}
	return nil
}

// place binds one item to the candidate that Berth chooses.
func place(ctx context.Context, client *berth.Client, name string) (string, error) {
	item, err := find(ctx, berthv1.NewInspectionServiceClient(client), name)
	if err != nil {
		return "", err
	}
	hold, err := client.Hold(ctx, item, berth.HoldOptions{Wait: *wait})
	if err != nil {
		return "", err
	}
	defer hold.Release()

	// A real controller loads its model here. The context ends if the place is lost.
	select {
	case <-time.After(*prepare):
	case <-hold.Context().Done():
		return "", context.Cause(hold.Context())
	}
	return "bound to " + hold.Candidate().GetName(), hold.Bind(ctx)
}

// find returns the item for NAME or pod/NAME. A controller has the object from its informer, and calls berth.PodOf.
func find(ctx context.Context, inspection berthv1.InspectionServiceClient, name string) (*berthv1.Item, error) {
	if name, isPod := strings.CutPrefix(name, "pod/"); isPod {
		listed, err := inspection.ListPods(ctx, &berthv1.ListPodsRequest{Namespace: *namespace, Names: []string{name}})
		if len(listed.GetPods()) == 0 {
			return nil, notFound(err)
		}
		return berth.Pod(*namespace, name, listed.GetPods()[0].GetKey().GetUid()), nil
	}
	listed, err := inspection.ListRuns(ctx, &berthv1.ListRunsRequest{Namespace: *namespace, Names: []string{name}})
	if len(listed.GetRuns()) == 0 {
		return nil, notFound(err)
	}
	return berth.Run(*namespace, name, listed.GetRuns()[0].GetKey().GetUid()), nil
}

// notFound returns the error of an empty list.
func notFound(err error) error {
	return cmp.Or[error](err, &berth.Error{Reason: "UNKNOWN_ITEM"})
}
