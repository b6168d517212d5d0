package main

import (
	"context"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

// deadline is the time for one call with its retries. It outlasts the crash of a leader.
const deadline = 30 * time.Second

// connect opens a connection to any replica. A standby forwards calls that have a token to the leader.
func connect(server, caFile, tokenFile string) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if caFile != "" {
		var err error
		if transport, err = credentials.NewClientTLSFromFile(caFile, ""); err != nil {
			return nil, err
		}
	}
	// Pings detect a frozen replica. Ten seconds is the shortest interval that Berth accepts.
	pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithKeepaliveParams(pings),
		grpc.WithUnaryInterceptor(retry),
	}
	if tokenFile != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearerFile(tokenFile)))
	}
	return grpc.NewClient(server, options...)
}

// bearerFile is read for each call, because the kubelet replaces a projected token before it expires.
type bearerFile string

func (path bearerFile) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := os.ReadFile(string(path))
	return map[string]string{"authorization": "Bearer " + strings.TrimSpace(string(token))}, err
}

func (bearerFile) RequireTransportSecurity() bool { return true }

// retry repeats a call through a failover, and a bind whose reservation was kept. Every call of Berth can be repeated.
func retry(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption) error {
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	for {
		err := invoke(ctx, method, request, reply, conn, options...)
		info := infoOf(err)
		isFailover := status.Code(err) == codes.Unavailable || info.GetReason() == "NOT_LEADER"
		if !isFailover && info.GetMetadata()["kept"] == "" {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(time.Second):
		}
	}
}

// infoOf returns Berth's reason and metadata for an error, or nil if the error is not from Berth.
func infoOf(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}
