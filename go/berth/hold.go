package berth

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"berth.dev/go/berthv1"
)

// Forever is the [HoldOptions.Wait] that only the context ends.
const Forever time.Duration = math.MaxInt64

const (
	defaultTerm  = 30 * time.Second
	shortestTerm = 3 * renewEvery
	// Close waits for the releases, and must not keep a process from stopping while the server is away.
	releaseTimeout = 5 * time.Second
)

// HoldOptions are the optional arguments of [Client.Hold] and [Client.HoldGroup].
type HoldOptions struct {
	// Wait is how long to wait in the queue, where the item has its priority and may preempt.
	// Without it, the hold takes only what is free now.
	Wait time.Duration
	// Candidate is the Node or Runtime Pod for one item, as Score returns it. By default Berth chooses.
	// It cannot be used with Wait: give the Pod a nodeSelector instead.
	Candidate *berthv1.CandidateRef
	// Term is how long the reservation outlasts this process: from 3 s to 2 minutes, and by default 30 s.
	Term time.Duration
	// OwnerToken separates callers that use the same credentials.
	OwnerToken string
	// Profile names a scheduling profile. It cannot be used with Wait.
	Profile string
}

func (o HoldOptions) check() error {
	switch {
	case o.Term < shortestTerm:
		return invalid("a Term of %v is too short to renew: use at least %v", o.Term, shortestTerm)
	case o.Wait > 0 && o.Candidate != nil:
		return invalid("Wait cannot be used with Candidate: give the Pod a nodeSelector instead")
	case o.Wait > 0 && o.Profile != "":
		return invalid("Wait cannot be used with Profile: the queue uses the profile of the scheduler name")
	}
	return nil
}

// subject has the calls in which the hold of an item differs from that of a group.
type subject interface {
	// name returns NAMESPACE/NAME.
	name() string
	// nameIn says in a request what to wait for.
	nameIn(request *berthv1.WaitForReservationRequest)
	// reserve takes what is free now. If the hold had reservations before, it asks for those places.
	reserve(ctx context.Context, h *Hold) ([]*berthv1.Reservation, error)
	// bind assigns what is reserved, and marks it as bound.
	bind(ctx context.Context, h *Hold) error
	// release gives up all that the server may have for the hold.
	release(ctx context.Context, h *Hold) error
}

// Hold is the reservation of an item, or those of a group's members. The client renews it until it is bound, lost or
// released. Its methods are safe for concurrent use.
type Hold struct {
	client  *Client
	options HoldOptions
	// waitReason is the reason for the wait that was reported last.
	waitReason string

	ctx context.Context
	end context.CancelCauseFunc
	// renewals has the result of the latest renewal: nil, or its error.
	renewals chan *Error
	// done is closed when nothing is left to release. releaseErr is set before that.
	done       chan struct{}
	releaseErr error

	// changeLock is taken by whatever may end or replace the reservations, and guards the next three fields. Renewals
	// do not take it, so they go on during a slow bind. But a renewal that fails because of that bind must not report a
	// loss.
	changeLock chan struct{}
	subject    subject
	// mayHaveMore is true if the server may have a reservation or a turn in the queue that `reservations` lacks,
	// because an answer did not arrive.
	mayHaveMore bool
	isLost      bool

	mu           sync.Mutex
	reservations []*berthv1.Reservation
	isBound      map[string]bool // by the UID of the item
}

// Hold reserves a place for a Pod or a Run that is in no group. The hold lasts until ctx ends, so call [Hold.Release]
// when you are done, also after a bind.
//
// If nothing fits, the error has [ReasonNotPlaced]. After any error, nothing stays reserved.
func (c *Client) Hold(ctx context.Context, item *berthv1.Item, options HoldOptions) (*Hold, error) {
	return c.hold(ctx, &itemSubject{item: item}, options)
}

// HoldGroup is like [Client.Hold], for the whole tree of groups that contains group.
func (c *Client) HoldGroup(ctx context.Context, group Group, options HoldOptions) (*Hold, error) {
	if group.name == nil {
		return nil, invalid("the Group is empty: use PodGroup, CompositePodGroup or GroupOf")
	}
	if options.Candidate != nil {
		return nil, invalid("Candidate cannot be used for a group: Berth chooses the place of each member")
	}
	return c.hold(ctx, &groupSubject{group: group}, options)
}

func (c *Client) hold(ctx context.Context, what subject, options HoldOptions) (*Hold, error) {
	options.Term = cmp.Or(options.Term, defaultTerm)
	if err := options.check(); err != nil {
		return nil, err
	}
	h := &Hold{
		client:     c,
		options:    options,
		subject:    what,
		renewals:   make(chan *Error, 1),
		done:       make(chan struct{}),
		changeLock: make(chan struct{}, 1),
		isBound:    map[string]bool{},
	}
	h.ctx, h.end = context.WithCancelCause(ctx)
	if err := c.register(h); err != nil {
		h.end(err)
		return nil, err
	}
	stopFollowingClient := context.AfterFunc(c.open, func() { h.end(ErrClosed) })
	context.AfterFunc(h.ctx, func() { stopFollowingClient() })

	if err := repeatUntilSeen(h.ctx, h.acquire); err != nil {
		h.end(err)
		h.finish()
		return nil, c.withReason(err)
	}
	go func() {
		h.watch()
		h.finish()
	}()
	return h, nil
}

// Context ends when the reservation is lost, and [context.Cause] then returns an [*Error] with the Cause.
// It also ends with the context of [Client.Hold], at [Hold.Release] and at [Client.Close]. A bind does not end it.
func (h *Hold) Context() context.Context { return h.ctx }

// Reservations returns the reservation of the item, or one for each member. Do not modify them.
func (h *Hold) Reservations() []*berthv1.Reservation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.reservations)
}

// Candidate returns the place of the item, or that of the group's first member.
func (h *Hold) Candidate() *berthv1.CandidateRef {
	return h.Reservations()[0].GetCandidate()
}

// Unbound returns the reservations whose items are not known to be bound. A failed bind of one member does not undo
// the binds of the others, so look here after an error of [Hold.Bind].
func (h *Hold) Unbound() []*berthv1.Reservation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.reservations), func(reservation *berthv1.Reservation) bool {
		return h.isBound[reservation.GetItem().GetUid()]
	})
}

// Bind assigns the item, or every member. It returns nil only if all are bound.
//
// If the error has a Cause, the hold is lost. After any other error the hold goes on, and Bind may be called again.
// If ctx ends first, the server may still complete the bind.
func (h *Hold) Bind(ctx context.Context) error {
	err := h.change(ctx, func(ctx context.Context) error {
		if len(h.Unbound()) == 0 {
			return nil
		}
		return h.subject.bind(ctx, h)
	})
	if len(h.Unbound()) == 0 {
		return nil // also if only the answer was lost
	}
	return h.client.withReason(err)
}

// Release ends the hold, and frees what is not bound. If that fails for [Config.TryTimeout], or for 5 s if the hold had
// ended before, Release returns the error, and the reservation expires at the end of its term.
// Further calls return the same result.
func (h *Hold) Release() error {
	h.end(ErrReleased)
	<-h.done
	return h.releaseErr
}

// change makes a call that ends the reservations or replaces them. The end of the hold cancels it.
func (h *Hold) change(ctx context.Context, call func(context.Context) error) error {
	ctx, stopTimer := h.client.withDeadline(ctx)
	defer stopTimer()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(h.ctx, func() { cancel(context.Cause(h.ctx)) })()

	if err := h.lockChanges(ctx); err != nil {
		return err
	}
	defer h.unlockChanges()
	for {
		err := call(ctx)
		if err == nil || !asError(err).hasEnded() {
			return err
		}
		// The reservation is gone. If a new leader grants the same place, the call can go on with that.
		if err := h.recover(ctx, asError(err)); err != nil {
			return err
		}
	}
}

func (h *Hold) lockChanges(ctx context.Context) error {
	select {
	case h.changeLock <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if h.ctx.Err() != nil {
		h.unlockChanges()
		return context.Cause(h.ctx)
	}
	return nil
}

func (h *Hold) unlockChanges() { <-h.changeLock }

// finish releases what the hold has left. It runs once, after the hold has ended or is bound.
func (h *Hold) finish() {
	h.changeLock <- struct{}{} // a call in progress is being cancelled
	if len(h.reserved()) > 0 || h.mayHaveMore {
		h.releaseErr = h.client.withReason(h.releaseInTime())
	}
	h.unlockChanges()
	h.client.unregister(h)
	close(h.done)
}

// releaseInTime gives a busy server the time of a whole try, unless the process may be stopping.
func (h *Hold) releaseInTime() error {
	timeout := releaseTimeout
	if errors.Is(context.Cause(h.ctx), ErrReleased) {
		timeout = max(timeout, h.client.config.TryTimeout)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(h.ctx), timeout)
	defer cancel()
	if timeout > releaseTimeout {
		stopFollowingClient := context.AfterFunc(h.client.open, func() { time.AfterFunc(releaseTimeout, cancel) })
		defer stopFollowingClient()
	}
	return h.subject.release(ctx, h)
}

// reserved returns the reservations that the server is believed to have. The caller must hold changeLock.
func (h *Hold) reserved() []*berthv1.Reservation {
	if h.isLost {
		return nil
	}
	return h.Unbound()
}

// setReservations stores an answer of the server, which is all that the server has for this hold.
func (h *Hold) setReservations(reservations []*berthv1.Reservation) {
	h.mayHaveMore = false
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reservations = reservations
}

func (h *Hold) markBound(items ...*berthv1.ObjectKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, item := range items {
		h.isBound[item.GetUid()] = true
	}
}

func (h *Hold) term() *durationpb.Duration { return durationpb.New(h.options.Term) }

// try limits one try of a call.
func (h *Hold) try() eachTry { return eachTry{timeout: h.client.config.TryTimeout} }

// tryWithinTerm is for a call that must be sent again before the reservation expires.
func (h *Hold) tryWithinTerm() eachTry {
	return eachTry{timeout: min(h.client.config.TryTimeout, h.options.Term/3)}
}
