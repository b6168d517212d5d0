package berth

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"berth.dev/go/berthv1"
)

const (
	// shortestWait is the time for one attempt. The server would read 0 as its default.
	shortestWait = 100 * time.Millisecond
	// longestWait limits one call, so that no deadline overflows. The next call continues the turn.
	longestWait = 24 * time.Hour
	// pollEvery applies where a caller cannot wait in line: without a driver, or before its group exists.
	pollEvery = time.Second
)

// acquire gets the first reservations of a hold.
func (h *Hold) acquire() error {
	began := time.Now()
	timeLeft := func() time.Duration { return h.options.Wait - time.Since(began) }
	for {
		reservations, err := h.ask(timeLeft)
		if err == nil {
			h.setReservations(reservations)
			return nil
		}
		failure := asError(err)
		// After a refusal there is nothing to give up, and trying it could release another hold of the same owner.
		hasTurn := failure.Reason == ReasonNotPlaced && h.options.Wait > 0
		h.mayHaveMore = hasTurn || mayHaveWorked(h.ctx, err)
		isNotPlaced := failure.Reason == ReasonNotPlaced && !errors.Is(err, ErrAlreadyBound)
		canGoOn := isNotPlaced || failure.isWorthRepeating()
		if !canGoOn || timeLeft() <= 0 {
			return err
		}
		if why := failure.Metadata["why"]; isNotPlaced && why != h.waitReason {
			h.reportWait(why, failure.Message)
		}
		if !sleep(h.ctx, min(pollEvery, timeLeft())) {
			return gaveUp(h.ctx, failure)
		}
	}
}

func (h *Hold) reportWait(reason, message string) {
	h.waitReason = reason
	h.client.report(Notice{Subject: h.subject.name(), Reason: reason, Message: message})
}

// ask waits in line if the hold has a wait and the server has a line. Otherwise it takes what is free now.
func (h *Hold) ask(timeLeft func() time.Duration) ([]*berthv1.Reservation, error) {
	if h.options.Wait > 0 {
		reservations, err := h.waitInLine(timeLeft)
		if err == nil || asError(err).Metadata["why"] != "NoDriver" {
			return reservations, err
		}
	}
	// The deadline of the hold's context is that of all the work, which may be hours.
	ctx, cancel := context.WithTimeout(h.ctx, h.client.config.Timeout)
	defer cancel()
	return h.subject.reserve(ctx, h)
}

func (h *Hold) waitInLine(timeLeft func() time.Duration) ([]*berthv1.Reservation, error) {
	request := &berthv1.WaitForReservationRequest{Hold: h.term(), OwnerToken: h.options.OwnerToken}
	request.UntilReasonChanges = true
	h.subject.nameIn(request)
	nextWait := func() time.Duration { return min(max(timeLeft(), shortestWait), longestWait) }
	ctx, cancel := context.WithTimeout(h.ctx, nextWait()+h.client.config.Timeout)
	defer cancel()

	answer := &berthv1.WaitForReservationResponse{}
	try := func() error {
		// Unlike other requests, this one changes from try to try.
		wait := nextWait()
		request.Wait = durationpb.New(wait)
		request.KnownReason = h.waitReason
		if h.client.isUnavailable.Load() {
			request.KnownReason = "" // the early answer shows that the server is back
		}
		const method = berthv1.PlacementService_WaitForReservation_FullMethodName
		return h.client.invokeOnce(ctx, wait+h.client.config.TryTimeout, method, request, answer)
	}
	err := repeat(ctx, try)
	for err == nil && answer.GetReasonChanged() {
		h.reportWait(answer.GetReason(), answer.GetMessage())
		err = repeat(ctx, try)
	}
	if err != nil {
		return nil, err
	}
	if len(answer.GetReservations()) == 0 {
		return nil, notPlaced(answer.GetReason(), answer.GetMessage())
	}
	return answer.GetReservations(), nil
}
