package berth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"berth.dev/go/berthv1"
)

const (
	// renewEvery is also how soon a hold learns of a loss, because each renewal checks the reservation.
	renewEvery = time.Second
	// failoverGrace is how long after its term a hold that cannot renew gives up. A new leader grants a new term.
	failoverGrace  = 30 * time.Second
	renewalsInCall = 1000
)

// register lets the client renew a hold, and wait for its release in Close.
func (c *Client) register(h *Hold) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open.Err() != nil {
		return ErrClosed
	}
	c.holds[h] = struct{}{}
	return nil
}

func (c *Client) unregister(h *Hold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.holds, h)
}

func (c *Client) currentHolds() []*Hold {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.holds))
}

// keepRenewing renews all holds together, so that the calls of a client do not grow with their number.
func (c *Client) keepRenewing() {
	// No round waits for the one before. A lost call lasts until its timeout, which could use up another hold's term.
	ticks := time.Tick(renewEvery)
	for {
		select {
		case <-c.open.Done():
			return
		case <-ticks:
		}
		for holds := range slices.Chunk(c.currentHolds(), renewalsInCall) {
			go c.renew(holds)
		}
	}
}

func (c *Client) renew(holds []*Hold) {
	request := &berthv1.RenewReservationsRequest{}
	ids := map[*Hold]string{}
	patience := c.config.TryTimeout / 2 // it must end before the call does
	for _, h := range holds {
		unbound := h.Unbound()
		if len(unbound) == 0 {
			continue // it still waits in line, or is bound
		}
		ids[h] = unbound[0].GetId() // the ID of any member stands for its group
		renewal := &berthv1.Renewal{ReservationIds: []string{ids[h]}, Hold: h.term(), OwnerToken: h.options.OwnerToken}
		request.Renewals = append(request.Renewals, renewal)
		patience = min(patience, h.options.Term/3)
	}
	if len(ids) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(c.open, c.config.TryTimeout)
	defer cancel()
	answer, err := c.placement.RenewReservations(ctx, request, silentAfter{patience: patience})
	var trouble *Error
	for h, id := range ids {
		var result *Error
		if err != nil {
			result = asError(err)
		} else if failure := answer.GetFailures()[id]; failure != nil {
			result = failureError(failure)
		}
		if result != nil && !result.hasEnded() { // a hold reports the end of its reservation itself
			trouble = result
		}
		select {
		case h.renewals <- result:
		default: // the hold is busy, and gets the next result
		}
	}
	if trouble == nil {
		c.areRenewalsFailing.Store(false)
	} else {
		c.reportTrouble(&c.areRenewalsFailing, NoticeRenewalFailed, "a reservation could not be renewed: "+trouble.Message)
	}
}

// watch follows the renewals of a hold until it has ended or is bound.
func (h *Hold) watch() {
	patience := h.options.Term + failoverGrace
	overdue := time.NewTimer(patience)
	defer overdue.Stop()
	for len(h.Unbound()) > 0 {
		isOverdue := false
		select {
		case <-h.ctx.Done():
			return
		case <-overdue.C:
			isOverdue = true
		case failure := <-h.renewals:
			if failure == nil {
				overdue.Reset(patience)
			}
			if failure == nil || !failure.hasEnded() {
				continue
			}
		}

		err := h.verify()
		if err == nil {
			overdue.Reset(patience)
		} else if isOverdue {
			h.end(notRenewed(patience, asError(err)))
		}
	}
}

// verify renews the hold by itself, once no bind or transfer is in progress. Such a call may be why a renewal failed.
func (h *Hold) verify() error {
	if err := h.lockChanges(h.ctx); err != nil {
		return err
	}
	defer h.unlockChanges()
	ctx, cancel := context.WithTimeout(h.ctx, h.client.config.TryTimeout)
	defer cancel()
	err := h.renewAlone(ctx)
	if err != nil && asError(err).hasEnded() {
		return h.recover(ctx, asError(err))
	}
	return err
}

func (h *Hold) renewAlone(ctx context.Context) error {
	unbound := h.Unbound()
	if len(unbound) == 0 {
		return nil
	}
	request := &berthv1.RenewReservationRequest{
		ReservationId: unbound[0].GetId(),
		Hold:          h.term(),
		OwnerToken:    h.options.OwnerToken,
	}
	_, err := h.client.placement.RenewReservation(ctx, request, h.tryWithinTerm())
	return err
}

// recover decides what the end of a reservation means. It returns nil if the hold is bound or has new reservations.
// If the reservation is lost, it ends the hold. The caller must hold changeLock.
func (h *Hold) recover(ctx context.Context, ended *Error) error {
	if ended.Cause == "" {
		// BindGroup names no reservation, so a new leader cannot say how it ended. An ID tells it more.
		err := h.renewAlone(ctx)
		if err == nil {
			return ended // the call has failed, but the reservation lasts
		}
		if !asError(err).hasEnded() {
			return err
		}
		ended = asError(err)
	}

	if ended.Cause == CauseBound { // an earlier try has succeeded, and only its answer was lost
		for _, reservation := range h.Unbound() {
			h.markBound(reservation.GetItem())
		}
		return nil
	}
	var err error = ended
	if item, ok := h.subject.(*itemSubject); ok && (ended.Cause == CauseTransferred || ended.Cause == CauseNewLeader) {
		err = item.followTransfer(ctx, h, ended)
	}
	if err == ended && ended.Cause == CauseNewLeader {
		err = h.reserveAgain(ctx, ended)
	}
	if err == nil || asError(err).Passing || ctx.Err() != nil {
		return err
	}
	if ended.Cause == CauseTransferred && asError(err).hasEnded() {
		ended = asError(err)
	}
	h.isLost = true
	h.end(ended)
	return ended
}

// reserveAgain asks a new leader for the same places. No other is of use, because the caller has prepared these.
// If they are not free, it returns the loss.
func (h *Hold) reserveAgain(ctx context.Context, loss *Error) error {
	h.mayHaveMore = true
	again, err := h.subject.reserve(ctx, h)
	if err != nil {
		return err
	}
	before := map[string]*berthv1.Reservation{}
	for _, reservation := range h.Reservations() {
		before[reservation.GetItem().GetUid()] = reservation
	}
	for _, reservation := range again {
		uid := reservation.GetItem().GetUid()
		if old, ok := before[uid]; !ok || old.GetCandidate().GetUid() != reservation.GetCandidate().GetUid() {
			return loss
		}
		delete(before, uid)
	}
	// The members that are left over are fine only if the previous leader may have bound them. Bind will confirm that.
	if group, ok := h.subject.(*groupSubject); ok && len(before) > 0 && !group.hasTriedBind {
		return loss
	}
	h.setReservations(slices.AppendSeq(again, maps.Values(before)))
	return nil
}

func notRenewed(patience time.Duration, last *Error) *Error {
	message := fmt.Sprintf("the reservation could not be renewed for %v: %v", patience, last)
	return newError(codes.NotFound, reasonUnknownReservation, message, map[string]string{"cause": CauseExpired})
}
