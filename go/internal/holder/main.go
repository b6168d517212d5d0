// Command holder lives through one hold of the package berth, for tests/e2e/test_both_sdks.py.
//
// It prints "held" once it has the place, and goes on at the next line of its input: "bind" or "release". At the end it
// prints the result. SIGINT cancels its context, and SIGTERM closes its client.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"berth.dev/go/berth"
	"berth.dev/go/berthv1"
)

var (
	server    = flag.String("server", "", "the address of Berth")
	pod       = flag.String("pod", "", "the Pod to hold, as NAMESPACE,NAME,UID,VERSION; the version may be empty")
	isMember  = flag.Bool("group", false, "hold the group of the Pod")
	scores    = flag.Bool("score", false, "reserve the answer of Score")
	successor = flag.String("transfer", "", "the Pod that gets the place before the bind")
	wait      = flag.Duration("wait", 0, "how long to wait in line; negative for ever")
	abandon   = flag.Bool("abandon", false, "let SIGUSR1 cancel the transfer, so that the hold must find out its result")
	timeout   = flag.Duration("timeout", 0, "the TryTimeout")
	term      = flag.Duration("term", 0, "the Term")
	profile   = flag.String("profile", "", "the Profile")
	ca        = flag.String("ca", "", "the CAFile")
	name      = flag.String("name", "", "the ServerName, in credentials of the program's own")
	token     = flag.String("token", "", "the TokenFile")
	idle      = flag.Duration("idle", 0, "hold nothing, but print how many connections two calls this far apart need")
)

func main() {
	flag.Parse()
	log.SetOutput(os.Stdout)
	log.SetPrefix("log: ")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	closing, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	var connections atomic.Int32
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		connections.Add(1)
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	options := []grpc.DialOption{grpc.WithContextDialer(dial)}
	if *name != "" {
		own, err := credentials.NewClientTLSFromFile(*ca, *name)
		if err != nil {
			log.Fatal(err)
		}
		options = append(options, grpc.WithTransportCredentials(own))
	}
	client, err := berth.NewClient(berth.Config{
		Target:      *server,
		CAFile:      *ca,
		TokenFile:   *token,
		TryTimeout:  *timeout,
		DialOptions: options,
		OnNotice:    func(notice berth.Notice) { fmt.Println("notice:", notice.Subject, notice.Reason) },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	context.AfterFunc(closing, func() { client.Close() })

	if *idle > 0 {
		callTwice(ctx, client)
		fmt.Println("connections:", connections.Load())
		return
	}
	result, err := live(ctx, client)
	if err != nil {
		fmt.Println("message:", err)
	}
	fmt.Println(describe(result, err))
}

func callTwice(ctx context.Context, client *berth.Client) {
	for _, pause := range []time.Duration{0, *idle} {
		time.Sleep(pause)
		if _, err := berthv1.NewInspectionServiceClient(client).ListRuns(ctx, &berthv1.ListRunsRequest{}); err != nil {
			log.Fatal(err)
		}
	}
}

func live(ctx context.Context, client *berth.Client) (string, error) {
	options := berth.HoldOptions{Wait: *wait, Term: *term, Profile: *profile}
	if *wait < 0 {
		options.Wait = berth.Forever
	}
	var hold *berth.Hold
	var err error
	if *isMember {
		hold, err = client.HoldGroup(ctx, berth.GroupOf(itemOf(*pod)), options)
	} else if *scores {
		var scored *berthv1.ScoreResponse
		if scored, err = client.Score(ctx, itemOf(*pod)); err == nil {
			hold, err = client.Reserve(ctx, scored, options)
		}
	} else {
		hold, err = client.Hold(ctx, itemOf(*pod), options)
	}
	if err != nil {
		return "", err
	}
	defer hold.Release()

	fmt.Println("held")
	commands := make(chan string, 1)
	go func() {
		var command string
		fmt.Scan(&command)
		commands <- command
	}()
	select {
	case <-hold.Context().Done():
		return "", context.Cause(hold.Context())
	case command := <-commands:
		if command == "release" {
			return "released", hold.Release()
		}
	}
	if *abandon {
		if err := transferUnanswered(ctx, hold); err != nil {
			return "", err
		}
	} else if *successor != "" {
		if err := hold.Transfer(ctx, itemOf(*successor)); err != nil {
			return "", err
		}
	}
	return "bound", hold.Bind(ctx)
}

// transferUnanswered cancels a transfer at SIGUSR1, and waits until the hold has the new reservation all the same.
func transferUnanswered(ctx context.Context, hold *berth.Hold) error {
	ctx, cancel := signal.NotifyContext(ctx, syscall.SIGUSR1)
	defer cancel()
	to := itemOf(*successor)
	if err := hold.Transfer(ctx, to); !errors.Is(err, context.Canceled) {
		return fmt.Errorf("the transfer was not cancelled: %v", err)
	}
	for hold.Reservations()[0].GetItem().GetUid() != to.GetPod().GetUid() && hold.Context().Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// object has the methods of a Kubernetes object, whose UID has a type of its own.
type (
	object []string
	uid    string
)

func (o object) GetNamespace() string       { return o[0] }
func (o object) GetName() string            { return o[1] }
func (o object) GetUID() uid                { return uid(o[2]) }
func (o object) GetResourceVersion() string { return o[3] }

func itemOf(path string) *berthv1.Item { return berth.PodOf(object(strings.Split(path, ","))) }

func describe(result string, err error) string {
	switch failure, _ := errors.AsType[*berth.Error](err); {
	case err == nil:
		return result
	case errors.Is(err, berth.ErrClosed):
		return "closed"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	case errors.Is(err, berth.ErrAlreadyBound):
		return "already bound"
	case failure == nil:
		return "not an error of the package"
	case failure.Passing:
		return "failed: " + failure.Reason
	case failure.Cause != "":
		return "lost: " + failure.Cause
	default:
		return "refused: " + failure.Reason
	}
}
