// Command example places the pending Runs and Pods that it is given through Berth: it asks, reserves, renews and binds.
//
// Against a local server:
//
//	go run ./example -namespace data train-vision-1
//
// In a cluster, with the CA of the chart's certificate and a token for the audience "berth":
//
//	example -server berth.berth.svc:50051 -ca ca.crt -token-file token -namespace team-a -prepare 1m pod/model
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"berth.dev/go/berthv1"
)

var (
	server    = flag.String("server", "127.0.0.1:50051", "the address of Berth")
	caFile    = flag.String("ca", "", "the CA of Berth's certificate; without it, TLS is off")
	tokenFile = flag.String("token-file", "", "a file with a bearer token; needs -ca")
	namespace = flag.String("namespace", "default", "the namespace of the Runs and Pods")
	prepare   = flag.Duration("prepare", 0, "how long to hold each reservation before its bind")
	idle      = flag.Duration("idle", 0, "how long to keep the idle connection open afterwards")
)

func main() {
	flag.Parse()
	log.SetFlags(0)
	if err := run(context.Background(), flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, names []string) error {
	conn, err := connect(*server, *caFile, *tokenFile)
	if err != nil {
		return err
	}
	defer conn.Close()

	for _, name := range names {
		result, err := place(ctx, conn, name)
		if cause := infoOf(err).GetMetadata()["cause"]; cause != "" {
			result = "lost: " + cause
		} else if reason := infoOf(err).GetReason(); reason != "" {
			result = "refused: " + reason
		} else if err != nil {
			return err
		}
		fmt.Printf("%s: %s\n", name, result)
	}

	ctx, cancel := context.WithTimeout(ctx, *idle)
	defer cancel()
	if *idle > 0 && conn.WaitForStateChange(ctx, connectivity.Ready) {
		return errors.New("the idle connection was closed")
	}
	return nil
}

// place binds one item to its best candidate and describes the outcome. "Nothing fits" is not an error.
func place(ctx context.Context, conn *grpc.ClientConn, name string) (string, error) {
	placement := berthv1.NewPlacementServiceClient(conn)
	item, err := find(ctx, berthv1.NewInspectionServiceClient(conn), name)
	if err != nil {
		return "", err
	}
	scores, err := placement.Score(ctx, &berthv1.ScoreRequest{Item: item})
	if err != nil {
		return "", err
	}
	if scores.GetChosen() == nil {
		return "waits: " + scores.GetDiagnosis().GetMessage(), nil
	}

	held, err := placement.Reserve(ctx, &berthv1.ReserveRequest{Item: item, Candidate: scores.GetChosen()})
	if err != nil {
		return "", err
	}
	id := held.GetReservation().GetId()
	// After a bind this changes nothing. If it fails, the reservation expires.
	defer placement.Release(ctx, &berthv1.ReleaseRequest{ReservationId: id})

	// A real controller loads its model here, and closes a channel when it is done.
	if err := renewUntil(ctx, placement, id, time.After(*prepare)); err != nil {
		return "", err
	}
	_, err = placement.Bind(ctx, &berthv1.BindRequest{What: &berthv1.BindRequest_ReservationId{ReservationId: id}})
	// The cause "Bound" means that an earlier try has succeeded, and only its answer was lost.
	if err != nil && infoOf(err).GetMetadata()["cause"] != "Bound" {
		return "", err
	}
	return "bound to " + scores.GetChosen().GetName(), nil
}

// renewUntil renews a reservation every second, which also reports its loss. RenewReservations renews many at once.
func renewUntil(ctx context.Context, placement berthv1.PlacementServiceClient, id string, done <-chan time.Time) error {
	for {
		select {
		case <-done:
			return nil
		case <-time.After(time.Second):
			if _, err := placement.RenewReservation(ctx, &berthv1.RenewReservationRequest{ReservationId: id}); err != nil {
				return err
			}
		}
	}
}

// find returns the item for NAME or pod/NAME. Writes need its UID, which a controller has from its own informer.
func find(ctx context.Context, inspection berthv1.InspectionServiceClient, name string) (*berthv1.Item, error) {
	name, isPod := strings.CutPrefix(name, "pod/")
	key := &berthv1.ObjectKey{Namespace: *namespace, Name: name}
	if isPod {
		listed, err := inspection.ListPods(ctx, &berthv1.ListPodsRequest{Namespace: *namespace, Names: []string{name}})
		for _, pod := range listed.GetPods() {
			key.Uid = pod.GetKey().GetUid()
		}
		return &berthv1.Item{Item: &berthv1.Item_Pod{Pod: key}}, err
	}
	listed, err := inspection.ListRuns(ctx, &berthv1.ListRunsRequest{Namespace: *namespace, Names: []string{name}})
	for _, run := range listed.GetRuns() {
		key.Uid = run.GetKey().GetUid()
	}
	return &berthv1.Item{Item: &berthv1.Item_Run{Run: key}}, err
}
