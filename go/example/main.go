// Command example places the pending Runs that it is given through Berth: it asks, reserves and binds.
//
//	go run ./example -namespace data train-vision-1
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"berth.dev/go/berthv1"
)

func main() {
	server := flag.String("server", "127.0.0.1:50051", "the address of Berth")
	namespace := flag.String("namespace", "default", "the namespace of the Runs")
	idle := flag.Duration("idle", 0, "how long to keep the idle connection open afterwards")
	flag.Parse()
	log.SetFlags(0)
	if err := run(*server, *namespace, flag.Args(), *idle); err != nil {
		log.Fatal(err)
	}
}

func run(server, namespace string, names []string, idle time.Duration) error {
	conn, err := grpc.NewClient(server,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// Ten seconds is the shortest interval that Berth accepts.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, PermitWithoutStream: true}))
	if err != nil {
		return err
	}
	defer conn.Close()

	for _, name := range names {
		result, err := place(conn, &berthv1.ObjectKey{Namespace: namespace, Name: name})
		if reason := reasonOf(err); reason != "" {
			result = "refused: " + reason
		} else if err != nil {
			return err
		}
		fmt.Printf("%s: %s\n", name, result)
	}

	ctx, cancel := context.WithTimeout(context.Background(), idle)
	defer cancel()
	if idle > 0 && conn.WaitForStateChange(ctx, connectivity.Ready) {
		return errors.New("the idle connection was closed")
	}
	return nil
}

// place binds one Run to its best candidate and describes the outcome. "Nothing fits" is not an error.
func place(conn *grpc.ClientConn, key *berthv1.ObjectKey) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	placement := berthv1.NewPlacementServiceClient(conn)
	item := &berthv1.Item{Item: &berthv1.Item_Run{Run: key}}

	scores, err := placement.Score(ctx, &berthv1.ScoreRequest{Item: item})
	if err != nil {
		return "", err
	}
	if scores.GetChosen() == nil {
		return "waits: " + scores.GetDiagnosis().GetMessage(), nil
	}

	// Writes need the UID. A controller has it from its own informer.
	listed, err := berthv1.NewInspectionServiceClient(conn).ListRuns(ctx,
		&berthv1.ListRunsRequest{Namespace: key.GetNamespace(), Names: []string{key.GetName()}})
	if err != nil {
		return "", err
	}
	if len(listed.GetRuns()) == 0 {
		return "deleted", nil
	}
	key.Uid = listed.GetRuns()[0].GetKey().GetUid()

	held, err := placement.Reserve(ctx, &berthv1.ReserveRequest{Item: item, Candidate: scores.GetChosen()})
	if err != nil {
		return "", err
	}
	bound, err := placement.Bind(ctx,
		&berthv1.BindRequest{What: &berthv1.BindRequest_ReservationId{ReservationId: held.GetReservation().GetId()}})
	if err != nil {
		return "", err
	}
	return "bound to " + bound.GetCandidate().GetName(), nil
}

// reasonOf returns Berth's reason for an error, such as UNKNOWN_ITEM, or "" if the error is not from Berth.
func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}
