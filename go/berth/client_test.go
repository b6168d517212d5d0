package berth

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"berth.dev/go/berthv1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// busyServer refuses its first Score.
type busyServer struct {
	berthv1.UnimplementedPlacementServiceServer
	hasRefused atomic.Bool
}

func (s *busyServer) Score(context.Context, *berthv1.ScoreRequest) (*berthv1.ScoreResponse, error) {
	if s.hasRefused.Swap(true) {
		return &berthv1.ScoreResponse{}, nil
	}
	busy := status.New(codes.ResourceExhausted, "busy")
	return nil, must(busy.WithDetails(&errdetails.ErrorInfo{Reason: "OVER_LIMIT", Metadata: map[string]string{"passing": "true"}})).Err()
}

// serveWithNewCertificate writes one certificate with its key, which both sides present and trust.
func serveWithNewCertificate(t *testing.T, config Config, listener net.Listener) *grpc.Server {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{IPAddresses: []net.IP{{127, 0, 0, 1}}, NotAfter: time.Now().Add(time.Hour)}
	certificate := must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	content := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(private))})
	if err := os.WriteFile(config.CAFile, append(content, key...), 0o600); err != nil {
		t.Fatal(err)
	}

	settings := must(config.loadTLS())
	settings.ClientCAs = settings.RootCAs
	settings.ClientAuth = tls.RequireAndVerifyClientCert
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(settings)))
	berthv1.RegisterPlacementServiceServer(server, &busyServer{})
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return server
}

func TestAReadOutlastsARefusalAndNewCertificates(t *testing.T) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	file := filepath.Join(t.TempDir(), "all.pem")
	config := Config{Target: listener.Addr().String(), CAFile: file, CertFile: file, KeyFile: file}
	server := serveWithNewCertificate(t, config, listener)
	client := must(NewClient(config))
	defer client.Close()
	must(client.Score(t.Context(), nil))

	server.Stop()
	serveWithNewCertificate(t, config, must(net.Listen("tcp", config.Target)))
	if _, err := client.Score(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
}

func TestThePublishedCAIsFetchedAgainAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := &tls.Config{}, &tls.Config{}
		load := inBackground(first, func() (*tls.Config, error) { return second, nil })
		for round, want := range []*tls.Config{first, second} {
			must(load())
			synctest.Wait()
			if must(load()) != want {
				t.Errorf("wrong settings in round %d", round)
			}
			time.Sleep(readCAAgain)
		}
	})
}

func TestReserveFailsIfNoNamedCandidateFits(t *testing.T) {
	fitsElsewhere := &berthv1.Verdict{Code: berthv1.VerdictCode_VERDICT_CODE_FITS, Reason: "NoNamedCandidateFits"}
	scored := &berthv1.ScoreResponse{Item: &berthv1.Item{}, Verdict: fitsElsewhere}
	_, err := new(Client).Reserve(t.Context(), scored, HoldOptions{})
	if err == nil || asError(err).Metadata["why"] != "NoNamedCandidateFits" {
		t.Fatalf("got %v", err)
	}
}
