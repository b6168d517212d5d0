package berth

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"berth.dev/go/berthv1"
)

// Object is an object that the API server has returned, such as a *corev1.Pod or an *unstructured.Unstructured.
// The type of its UID is a parameter, so that this module needs no Kubernetes library. Go infers it.
type Object[UID ~string] interface {
	GetNamespace() string
	GetName() string
	GetUID() UID
	GetResourceVersion() string
}

// PodOf refers to a Pod that the API server has returned. A call waits until Berth has seen that version of the Pod.
func PodOf[UID ~string](pod Object[UID]) *berthv1.Item {
	return &berthv1.Item{Item: &berthv1.Item_Pod{Pod: objectKeyOf(pod)}}
}

// RunOf is like [PodOf], for a Run of kruntimes.
func RunOf[UID ~string](run Object[UID]) *berthv1.Item {
	return &berthv1.Item{Item: &berthv1.Item_Run{Run: objectKeyOf(run)}}
}

// Pod refers to a Pod. A hold requires the UID, so that it never means a later Pod of the same name.
// A hold waits only a second for a Pod that Berth has not seen yet, so prefer [PodOf].
func Pod(namespace, name, uid string) *berthv1.Item {
	return &berthv1.Item{Item: &berthv1.Item_Pod{Pod: objectKey(namespace, name, uid)}}
}

// Run refers to a Run of kruntimes. A hold requires the UID.
func Run(namespace, name, uid string) *berthv1.Item {
	return &berthv1.Item{Item: &berthv1.Item_Run{Run: objectKey(namespace, name, uid)}}
}

func objectKey(namespace, name, uid string) *berthv1.ObjectKey {
	return &berthv1.ObjectKey{Namespace: namespace, Name: name, Uid: uid}
}

func objectKeyOf[UID ~string](object Object[UID]) *berthv1.ObjectKey {
	key := objectKey(object.GetNamespace(), object.GetName(), string(object.GetUID()))
	key.MinResourceVersion = object.GetResourceVersion()
	return key
}

func nameOf(key *berthv1.ObjectKey) string {
	return cmp.Or(key.GetNamespace(), "default") + "/" + key.GetName()
}

func nameOfItem(item *berthv1.Item) string { return nameOf(cmp.Or(item.GetPod(), item.GetRun())) }

func itemOf(reservation *berthv1.Reservation) *berthv1.Item {
	if reservation.GetKind() == "Pod" {
		return &berthv1.Item{Item: &berthv1.Item_Pod{Pod: reservation.GetItem()}}
	}
	return &berthv1.Item{Item: &berthv1.Item_Run{Run: reservation.GetItem()}}
}

// Transfer gives the place to another item, which Bind then assigns. If that item does not fit there, the first one
// keeps the place. After a transient error, or if ctx ends, either may have it: call Transfer again before Bind.
func (h *Hold) Transfer(ctx context.Context, to *berthv1.Item) error {
	err := h.change(ctx, func(ctx context.Context) error {
		item, ok := h.subject.(*itemSubject)
		if !ok {
			return invalid("the hold of a group cannot be transferred")
		}
		if len(h.Unbound()) == 0 {
			return invalid("the hold cannot be transferred, because its item is bound")
		}
		return repeatUntilSeen(ctx, func() error { return item.transfer(ctx, h, to) })
	})
	return h.client.withReason(err)
}

// itemSubject is one Pod or Run.
type itemSubject struct {
	item *berthv1.Item
	// successors are the items of the transfers that got no answer. One of them may have the place now.
	successors []*berthv1.Item
}

func (s *itemSubject) name() string { return nameOfItem(s.item) }

func (s *itemSubject) nameIn(request *berthv1.WaitForReservationRequest) {
	request.What = &berthv1.WaitForReservationRequest_Item{Item: s.item}
	request.Scope = berthv1.WaitScope_WAIT_SCOPE_ITEM
}

func (s *itemSubject) reserve(ctx context.Context, h *Hold) ([]*berthv1.Reservation, error) {
	candidate := h.options.Candidate
	if len(h.Reservations()) > 0 {
		candidate = h.Candidate()
	}
	if candidate == nil {
		plan, err := h.client.placement.Plan(ctx, &berthv1.PlanRequest{
			Item:       s.item,
			Read:       &berthv1.ReadOptions{Profile: h.options.Profile},
			Hold:       h.term(),
			OwnerToken: h.options.OwnerToken,
		}, h.try())
		switch {
		case err != nil:
			return nil, err
		case plan.GetReserved() != nil:
			return []*berthv1.Reservation{plan.GetReserved()}, nil
		case plan.GetAlreadyReserved() == nil:
			return nil, notPlaced(plan.GetVerdict().GetReason(), plan.GetVerdict().GetMessage())
		}
		// An earlier try has reserved it. Plan does not renew that reservation, which may be about to expire.
		candidate = plan.GetAlreadyReserved().GetCandidate()
	}
	answer, err := h.client.placement.Reserve(ctx, &berthv1.ReserveRequest{
		Item:       s.item,
		Candidate:  candidate,
		Hold:       h.term(),
		OwnerToken: h.options.OwnerToken,
		Profile:    h.options.Profile,
	}, h.try())
	if err != nil {
		return nil, err
	}
	return []*berthv1.Reservation{answer.GetReservation()}, nil
}

func (s *itemSubject) transfer(ctx context.Context, h *Hold, to *berthv1.Item) error {
	answer, err := h.client.placement.TransferReservation(ctx, &berthv1.TransferReservationRequest{
		ReservationId: h.Reservations()[0].GetId(),
		Item:          to,
		Hold:          h.term(),
		OwnerToken:    h.options.OwnerToken,
	}, h.tryWithinTerm())
	if err == nil {
		s.item = to
		s.successors = nil
		h.setReservations([]*berthv1.Reservation{answer.GetReservation()})
		return nil
	}
	if mayHaveWorked(ctx, err) && !slices.Contains(s.successors, to) {
		s.successors = append(s.successors, to)
	}
	return err
}

// followTransfer finds the reservation of a transfer whose answer was lost: a repeated transfer returns it.
// If there is none, it returns the loss.
func (s *itemSubject) followTransfer(ctx context.Context, h *Hold, loss *Error) error {
	for _, successor := range s.successors {
		err := s.transfer(ctx, h, successor)
		if err == nil || mayHaveWorked(ctx, err) {
			return err
		}
		if loss.Cause == CauseTransferred && asError(err).hasEnded() {
			loss = asError(err) // the new reservation has ended too, for example because its Node was deleted
		}
	}
	return loss
}

func (s *itemSubject) bind(ctx context.Context, h *Hold) error {
	reservation := h.Reservations()[0]
	_, err := h.client.placement.Bind(ctx, &berthv1.BindRequest{
		What:       &berthv1.BindRequest_ReservationId{ReservationId: reservation.GetId()},
		OwnerToken: h.options.OwnerToken,
	}, h.try())
	if err == nil {
		h.markBound(reservation.GetItem())
	}
	return err
}

func (s *itemSubject) release(ctx context.Context, h *Hold) error {
	var requests []*berthv1.ReleaseRequest
	for _, reservation := range h.reserved() {
		requests = append(requests, &berthv1.ReleaseRequest{ReservationId: reservation.GetId()})
	}
	if h.mayHaveMore {
		// Without an ID, name the item. That also ends its turn in the queue.
		requests = append(requests, &berthv1.ReleaseRequest{Item: s.item})
	}
	for _, successor := range s.successors {
		requests = append(requests, &berthv1.ReleaseRequest{Item: successor})
	}
	var errs []error
	for _, request := range requests {
		request.OwnerToken = h.options.OwnerToken
		_, err := h.client.placement.Release(ctx, request, h.try())
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
