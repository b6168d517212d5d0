package berth

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"berth.dev/go/berthv1"
)

// losingServer never gets the first renewal, and reports when it gets another.
type losingServer struct {
	berthv1.PlacementServiceClient
	hasLostOne bool
	renewed    chan time.Time
}

func (s *losingServer) RenewReservations(
	ctx context.Context, _ *berthv1.RenewReservationsRequest, _ ...grpc.CallOption,
) (*berthv1.RenewReservationsResponse, error) {
	if !s.hasLostOne {
		s.hasLostOne = true
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s.renewed <- time.Now()
	return &berthv1.RenewReservationsResponse{}, nil
}

func TestTheShortestTermOutlastsALostRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &losingServer{renewed: make(chan time.Time, 1)}
		hold := &Hold{options: HoldOptions{Term: shortestTerm}, reservations: []*berthv1.Reservation{{Id: "1"}}}
		hold.client = &Client{
			config:    Config{TryTimeout: defaultTryTimeout},
			placement: server,
			open:      t.Context(),
			holds:     map[*Hold]struct{}{hold: {}},
		}
		reserved := time.Now()
		go hold.client.keepRenewing()
		if gap := (<-server.renewed).Sub(reserved); gap >= shortestTerm {
			t.Errorf("the renewal came after %v, when the reservation had expired", gap)
		}
	})
}
