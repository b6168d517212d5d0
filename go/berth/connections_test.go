package berth

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"berth.dev/go/berthv1"
)

// replica answers the calls below, unless it has a refusal.
type replica struct {
	berthv1.UnimplementedPlacementServiceServer
	berthv1.UnimplementedQueueServiceServer
	refusal error
}

func (r replica) Score(context.Context, *berthv1.ScoreRequest) (*berthv1.ScoreResponse, error) {
	return &berthv1.ScoreResponse{}, r.refusal
}

// errSilence is the refusal of a replica that answers no renewal.
var errSilence = errors.New("silence")

func (r replica) RenewReservations(
	ctx context.Context, _ *berthv1.RenewReservationsRequest,
) (*berthv1.RenewReservationsResponse, error) {
	if r.refusal == errSilence {
		<-ctx.Done()
	}
	return &berthv1.RenewReservationsResponse{}, r.refusal
}

func (r replica) WatchQueueStats(_ *berthv1.WatchQueueStatsRequest, stream berthv1.QueueService_WatchQueueStatsServer) error {
	for r.refusal == nil && sleep(stream.Context(), 10*time.Millisecond) {
		stream.Send(&berthv1.WatchQueueStatsResponse{})
	}
	return r.refusal
}

func refusal(code codes.Code, reason string, metadata map[string]string) error {
	if code == codes.Unavailable {
		marked := map[string]string{"passing": "true"} // as the server does
		maps.Copy(marked, metadata)
		metadata = marked
	}
	return must(status.New(code, "refused").WithDetails(&errdetails.ErrorInfo{Reason: reason, Metadata: metadata})).Err()
}

func redirectTo(leader string) error {
	return refusal(codes.FailedPrecondition, "NOT_LEADER", map[string]string{"leader_address": leader, "passing": "true"})
}

func serveReplica(t *testing.T, refusal error) (*grpc.Server, string) {
	return serveReplicaAt(t, "127.0.0.1:0", refusal)
}

func serveReplicaAt(t *testing.T, address string, refusal error) (*grpc.Server, string) {
	listener := must(net.Listen("tcp", address))
	server := grpc.NewServer()
	berthv1.RegisterPlacementServiceServer(server, replica{refusal: refusal})
	berthv1.RegisterQueueServiceServer(server, replica{refusal: refusal})
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return server, listener.Addr().String()
}

func openClient(t *testing.T, config Config) *Client {
	client := must(NewClient(config))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestACallerThatReachesOnlyTheServiceFindsTheLeader(t *testing.T) {
	const service, leadersOwnAddress = "127.0.0.1:1", "127.0.0.1:2" // the dialer below connects to neither
	for _, test := range []struct {
		name     string
		drops    bool
		standbys int32
		want     string
	}{
		{name: "refused", standbys: 5},
		{name: "dropped", standbys: 5, drops: true},
		{name: "refused for ever", standbys: 1000, want: "the leader at " + leadersOwnAddress + " cannot be reached"},
		{name: "dropped for ever", standbys: 1000, drops: true, want: "allow connections to that address"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			_, standby := serveReplica(t, redirectTo(leadersOwnAddress))
			_, leader := serveReplica(t, nil)
			var connections atomic.Int32
			dial := func(ctx context.Context, address string) (net.Conn, error) {
				switch {
				case address == service && connections.Add(1) <= test.standbys:
					return net.Dial("tcp", standby)
				case address == service:
					return net.Dial("tcp", leader)
				case test.drops:
					<-ctx.Done()
				}
				return nil, errors.New("no route")
			}
			config := Config{Target: service, DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}}
			if test.want != "" {
				config.Timeout = 3 * time.Second
			}

			_, err := openClient(t, config).Score(t.Context(), nil)
			if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("got %v", err)
			}
			if got := connections.Load(); got > 2*quickTries {
				t.Errorf("%d connections to the Service", got)
			}
		})
	}
}

// slowNames stands for gRPC's DNS resolver between two lookups: only a new connection learns the current addresses.
type slowNames struct {
	*manual.Resolver
	address atomic.Value
}

func (n *slowNames) Build(_ resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	if address, ok := n.address.Load().(string); ok && address != "" {
		conn.UpdateState(resolver.State{Addresses: []resolver.Address{{Addr: address}}})
	} else {
		conn.ReportError(errors.New("no such host"))
	}
	return n, nil
}

func TestAClientFollowsTheAddressesOfItsTarget(t *testing.T) {
	for _, policy := range []string{"pick_first", "round_robin"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			names := &slowNames{Resolver: manual.NewBuilderWithScheme("dns")}
			balancing := grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"` + policy + `": {}}]}`)
			options := []grpc.DialOption{grpc.WithResolvers(names), grpc.WithNoProxy(), balancing}
			client := openClient(t, Config{Target: "dns:///berth-replicas.test:1", DialOptions: options})
			if _, err := client.Score(t.Context(), nil); status.Code(err) != codes.Unavailable {
				t.Fatalf("without the name: %v", err)
			}

			time.Sleep(spareInterval)
			for round := range 2 {
				server, address := serveReplica(t, nil)
				names.address.Store(address)
				if _, err := client.Score(t.Context(), nil); err != nil {
					t.Fatalf("replica %d: %v", round, err)
				}
				server.Stop()
			}
		})
	}
}

func TestAClientKeepsItsAddressWhileTheNameServerIsDown(t *testing.T) {
	t.Parallel()
	names := &slowNames{Resolver: manual.NewBuilderWithScheme("dns")}
	server, address := serveReplica(t, nil)
	names.address.Store(address)
	options := []grpc.DialOption{grpc.WithResolvers(names), grpc.WithNoProxy()}
	client := openClient(t, Config{Target: "dns:///berth.test:1", DialOptions: options, Timeout: 20 * time.Second})
	must(client.Score(t.Context(), nil))

	names.address.Store("")
	server.Stop()
	time.AfterFunc(2*spareInterval, func() { serveReplicaAt(t, address, nil) })
	if _, err := client.Score(t.Context(), nil); err != nil {
		t.Error(err)
	}
}

// behindService returns a client whose connections go to the replicas in turn, and then all to the last one. The number
// counts those connections.
func behindService(t *testing.T, replicas ...string) (*Client, *atomic.Int32) {
	const service = "127.0.0.1:1" // the dialer below does not connect to it
	var connections atomic.Int32
	dial := func(_ context.Context, address string) (net.Conn, error) {
		if address == service {
			address = replicas[min(int(connections.Add(1)), len(replicas))-1]
		}
		return net.Dial("tcp", address)
	}
	options := []grpc.DialOption{grpc.WithContextDialer(dial)}
	return openClient(t, Config{Target: service, DialOptions: options, Timeout: 20 * time.Second}), &connections
}

func TestAReplicaIsLeftIfAnotherMayDoBetter(t *testing.T) {
	for reason, want := range map[string]int32{
		"NO_LEADER": 2, "ACCESS_UNKNOWN": 2, "NOT_SYNCED": 2, "SHUTTING_DOWN": 2, "KUBE": 1,
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			_, troubled := serveReplica(t, refusal(codes.Unavailable, reason, nil))
			_, leader := serveReplica(t, nil)
			client, connections := behindService(t, troubled, leader)
			if want == 1 {
				client.config.Timeout = 2 * spareInterval
			}
			_, err := client.Score(t.Context(), nil)
			if got := connections.Load(); got != want || (err == nil) != (want == 2) {
				t.Errorf("%d connections, and %v", got, err)
			}
		})
	}
}

func TestTheLeaderIsNotLeftWhileTheAPIServerIsDown(t *testing.T) {
	t.Parallel()
	_, leader := serveReplica(t, refusal(codes.Unavailable, "ACCESS_UNKNOWN", map[string]string{"from_leader": "true"}))
	_, standby := serveReplica(t, nil)
	client, connections := behindService(t, leader, standby)
	client.config.Timeout = 3 * spareInterval
	_, err := client.Score(t.Context(), nil)
	if got := connections.Load(); got != 1 || err == nil {
		t.Errorf("%d connections, and %v", got, err)
	}
}

func TestAHoldLeavesAReplicaThatAnswersNoRenewal(t *testing.T) {
	t.Parallel()
	_, silent := serveReplica(t, errSilence)
	_, leader := serveReplica(t, nil)
	client, _ := behindService(t, silent, leader)
	hold := &Hold{client: client, options: HoldOptions{Term: shortestTerm}, reservations: []*berthv1.Reservation{{Id: "1"}}}
	hold.renewals = make(chan *Error, 1)
	client.register(hold)
	defer client.unregister(hold)
	if failure := <-hold.renewals; failure != nil {
		t.Errorf("the first renewal to end has failed: %v", failure)
	}
}

func TestAllCallsShareOneSpareASecond(t *testing.T) {
	t.Parallel()
	_, standby := serveReplica(t, refusal(codes.Unavailable, "NO_LEADER", nil))
	began := time.Now()
	client, connections := behindService(t, standby)
	client.config.Timeout = 3 * spareInterval
	var calls sync.WaitGroup
	for range 20 {
		calls.Go(func() { client.Score(t.Context(), nil) })
	}
	calls.Wait()
	if got := connections.Load(); got < 2 || got > 1+int32(time.Since(began)/spareInterval) {
		t.Errorf("%d connections", got)
	}
}

func watch(t *testing.T, client *Client) (berthv1.QueueService_WatchQueueStatsClient, error) {
	stream, err := berthv1.NewQueueServiceClient(client).WatchQueueStats(t.Context(), nil)
	if err == nil {
		_, err = stream.Recv()
	}
	return stream, err
}

func TestAStreamThatIsOpenedAgainReachesTheLeader(t *testing.T) {
	_, leader := serveReplica(t, nil)
	_, redirecting := serveReplica(t, redirectTo(leader))
	_, cutOff := serveReplica(t, refusal(codes.Unavailable, "NO_LEADER", nil))
	_, redirectingToCutOff := serveReplica(t, redirectTo(cutOff))
	stopped, gone := serveReplica(t, nil)
	stopped.Stop()
	_, redirectingToGone := serveReplica(t, redirectTo(gone))
	for _, test := range []struct {
		name     string
		replicas []string
		failures int
	}{
		{"at its own address", []string{redirecting}, 1},
		{"only through the Service", []string{redirectingToGone, leader}, 1},
		{"after two standbys", []string{redirectingToGone, redirectingToGone, leader}, 2},
		{"past a standby that is cut off", []string{cutOff, leader}, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			client, _ := behindService(t, test.replicas...)
			for range test.failures {
				time.Sleep(spareInterval)
				if _, err := watch(t, client); err == nil {
					t.Fatal("a standby has served the stream")
				}
			}
			time.Sleep(spareInterval)
			for range 2 {
				if _, err := watch(t, client); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
	t.Run("a leader that does not connect is forgotten", func(t *testing.T) {
		client, _ := behindService(t, redirectingToGone)
		standby := client.connections.target.current
		standby.streamRedirect.Store(asError(redirectTo(gone)))
		target, to, err := client.connectionForStream(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		to.calls.Done()
		if to != target || standby.streamRedirect.Load() != nil {
			t.Error("without a spare, as on a socket, each stream would wait for that leader")
		}
	})
	t.Run("the target is asked again when the leader fails", func(t *testing.T) {
		client, _ := behindService(t, redirectingToCutOff)
		for _, want := range []string{"NOT_LEADER", "NO_LEADER", "NOT_LEADER"} {
			if _, err := watch(t, client); asError(err).Reason != want {
				t.Fatalf("got %v, want %s", err, want)
			}
		}
	})
}

func TestAStreamOutlastsASwitch(t *testing.T) {
	t.Parallel()
	_, leader := serveReplica(t, nil)
	client, connections := behindService(t, leader)
	stream := must(watch(t, client))
	old := client.connections.target.current
	client.connections.searchForLeader(t.Context(), old)
	for range 50 {
		must(stream.Recv())
	}
	if got := connections.Load(); got != 2 {
		t.Errorf("%d connections", got)
	}
}

// askedNames reports whether gRPC wants a service config from it, which in DNS is a TXT record.
type askedNames struct {
	*manual.Resolver
	wantsConfig chan bool
}

func (n askedNames) Build(_ resolver.Target, _ resolver.ClientConn, options resolver.BuildOptions) (resolver.Resolver, error) {
	n.wantsConfig <- !options.DisableServiceConfig
	return n, nil
}

func TestOnlyDNSIsNotAskedForAServiceConfig(t *testing.T) {
	for target, want := range map[string]bool{"berth.test:1": false, "dns:///berth.test:1": false, "mesh:///berth": true} {
		wantsConfig := make(chan bool, 1)
		dns := askedNames{manual.NewBuilderWithScheme("dns"), wantsConfig}
		mesh := askedNames{manual.NewBuilderWithScheme("mesh"), wantsConfig}
		options := []grpc.DialOption{grpc.WithResolvers(dns, mesh), grpc.WithNoProxy()}
		openClient(t, Config{Target: target, DialOptions: options}).connections.target.current.Connect()
		if got := <-wantsConfig; got != want {
			t.Errorf("%s: got %v", target, got)
		}
	}
}
