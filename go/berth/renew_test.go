package berth

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"berth.dev/go/berthv1"
)

// losingServer never gets the first renewal, and reports when it gets another.
type losingServer struct {
	berthv1.PlacementServiceClient
	hasLostOne atomic.Bool
	renewed    chan time.Time
}

func (s *losingServer) RenewReservations(
	ctx context.Context, _ *berthv1.RenewReservationsRequest, _ ...grpc.CallOption,
) (*berthv1.RenewReservationsResponse, error) {
	if !s.hasLostOne.Swap(true) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s.renewed <- time.Now()
	return &berthv1.RenewReservationsResponse{}, nil
}

func holdOf(client *Client, term time.Duration) *Hold {
	hold := &Hold{client: client, options: HoldOptions{Term: term}, reservations: []*berthv1.Reservation{{Id: "1"}}}
	client.register(hold)
	return hold
}

func TestTheShortestTermOutlastsALostRenewal(t *testing.T) {
	for name, isOwn := range map[string]bool{"its own": true, "that of a longer hold": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &losingServer{renewed: make(chan time.Time, 1)}
				client := &Client{
					config:    Config{TryTimeout: defaultTryTimeout},
					placement: server,
					open:      t.Context(),
					holds:     map[*Hold]struct{}{},
				}
				go client.keepRenewing()
				if !isOwn {
					holdOf(client, defaultTerm)
					time.Sleep(renewEvery + time.Millisecond)
				}
				holdOf(client, shortestTerm)
				reserved := time.Now()
				if gap := (<-server.renewed).Sub(reserved); gap >= shortestTerm {
					t.Errorf("the renewal came after %v, when the reservation had expired", gap)
				}
			})
		})
	}
}

// forgetfulServer says that the reservation was transferred, and then that the new one has lost its Node.
type forgetfulServer struct {
	berthv1.PlacementServiceClient
}

func endedBy(cause string) *Error {
	return newError(codes.NotFound, reasonUnknownReservation, cause, map[string]string{"cause": cause})
}

func (forgetfulServer) TransferReservation(
	context.Context, *berthv1.TransferReservationRequest, ...grpc.CallOption,
) (*berthv1.TransferReservationResponse, error) {
	return nil, endedBy("CandidateGone")
}

func TestALostTransferEndsWithTheCauseOfTheNewReservation(t *testing.T) {
	client := &Client{placement: forgetfulServer{}, open: t.Context(), holds: map[*Hold]struct{}{}}
	hold := holdOf(client, defaultTerm)
	hold.subject = &itemSubject{successors: []*berthv1.Item{Pod("ns", "real", "uid")}}
	hold.ctx, hold.end = context.WithCancelCause(t.Context())
	hold.recover(t.Context(), endedBy("Transferred"))
	if cause := asError(context.Cause(hold.Context())).Cause; cause != "CandidateGone" {
		t.Errorf("the hold ended with the cause %q", cause)
	}
}
