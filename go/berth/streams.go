package berth

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// NewStream opens a stream. Unlike a unary call, a stream is not repeated. If a standby has ended it with a redirect,
// open it again: it then goes to the leader.
func (c *Client) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	target, to, err := c.connectionForStream(ctx)
	if err != nil {
		return nil, err
	}
	// Depending on its version, gRPC does or does not report the end of a stream that it could not open.
	var once sync.Once
	finish := func(err error) {
		once.Do(func() {
			to.calls.Done()
			c.noteEndOfStream(target, to, err)
		})
	}
	stream, err := to.NewStream(ctx, desc, method, append([]grpc.CallOption{grpc.OnFinish(finish)}, options...)...)
	if err != nil {
		finish(err)
	}
	return stream, err
}

// connectionForStream returns the connection to the target, and the one that the stream is to use. They differ after a
// redirect. Call to.calls.Done when the stream has ended.
func (c *Client) connectionForStream(ctx context.Context) (target, to *connection, err error) {
	target, err = c.connections.useTarget(ctx)
	if err != nil {
		return nil, nil, err
	}
	redirect := target.streamRedirect.Load()
	if redirect == nil {
		return target, target, nil
	}
	target.calls.Done()
	leader, _, err := c.connections.useLeader(redirect)
	if err != nil {
		return nil, nil, err
	}
	if leader.connectsWithin(ctx, firstConnectWait) {
		return target, leader, nil
	}

	// That leader is gone, or only the Service leads to it.
	leader.calls.Done()
	target.streamRedirect.Store(nil)
	c.connections.searchForLeader(ctx, target)
	target, err = c.connections.useTarget(ctx)
	return target, target, err
}

// noteEndOfStream lets the next stream avoid what has ended this one.
func (c *Client) noteEndOfStream(target, to *connection, err error) {
	if err == nil || status.Code(err) == codes.Canceled {
		return
	}
	failure := asError(err)
	if failure.isRedirect() {
		target.streamRedirect.Store(failure)
		return
	}
	if failure.Code == codes.Unavailable {
		target.streamRedirect.Store(nil) // the target knows the next leader
	}
	// The connection to an unreachable leader works if it ends at a proxy, such as that of a service mesh.
	isLeaderUnreachable := to != target && to.isUnreachable(failure)
	if isLeaderUnreachable || to == target && failure.isTroubleOfOneReplica() {
		c.connections.tryAnotherReplica(target)
	}
}
