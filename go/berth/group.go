package berth

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"berth.dev/go/berthv1"
)

// Group refers to a tree of groups, by one of its groups or members.
type Group struct {
	// field is the name that all requests about a group have for this choice.
	field protoreflect.Name
	name  proto.Message
}

// PodGroup refers to a PodGroup of the Workload API. The UID is required.
func PodGroup(namespace, name, uid string) Group {
	return Group{field: "pod_group", name: objectKey(namespace, name, uid)}
}

// CompositePodGroup refers to a CompositePodGroup of the Workload API. The UID is required.
func CompositePodGroup(namespace, name, uid string) Group {
	return Group{field: "composite_pod_group", name: objectKey(namespace, name, uid)}
}

// PodGroupOf is like [PodOf], for a PodGroup.
func PodGroupOf[UID ~string](group Object[UID]) Group {
	return Group{field: "pod_group", name: objectKeyOf(group)}
}

// CompositePodGroupOf is like [PodOf], for a CompositePodGroup.
func CompositePodGroupOf[UID ~string](group Object[UID]) Group {
	return Group{field: "composite_pod_group", name: objectKeyOf(group)}
}

// GroupOf refers to the group of a member. Use it for a gang that only a label declares.
func GroupOf(member *berthv1.Item) Group {
	return Group{field: "member", name: member}
}

// setIn sets the `what` of a request. Each request has its own Go types for that, but the same field names.
func (g Group) setIn(request proto.Message) {
	message := request.ProtoReflect()
	message.Set(message.Descriptor().Fields().ByName(g.field), protoreflect.ValueOfMessage(g.name.ProtoReflect()))
}

// groupSubject is a tree of groups.
type groupSubject struct {
	group        Group
	hasTriedBind bool
}

// current refers to the tree by a reserved member, because the member that the caller named may have been replaced.
func (s *groupSubject) current(h *Hold) Group {
	if reservations := h.Reservations(); s.group.field == "member" && len(reservations) > 0 {
		return GroupOf(itemOf(reservations[0]))
	}
	return s.group
}

func (s *groupSubject) name() string {
	if member, ok := s.group.name.(*berthv1.Item); ok {
		return nameOfItem(member)
	}
	return nameOf(s.group.name.(*berthv1.ObjectKey))
}

func (s *groupSubject) nameIn(request *berthv1.WaitForReservationRequest) {
	request.Scope = berthv1.WaitScope_WAIT_SCOPE_GROUP
	if member, ok := s.group.name.(*berthv1.Item); ok {
		request.What = &berthv1.WaitForReservationRequest_Item{Item: member}
		return
	}
	s.group.setIn(request)
}

func (s *groupSubject) reserve(ctx context.Context, h *Hold) ([]*berthv1.Reservation, error) {
	request := &berthv1.ReserveGroupRequest{
		Read:       &berthv1.ReadOptions{Profile: h.options.Profile},
		Hold:       h.term(),
		OwnerToken: h.options.OwnerToken,
	}
	s.current(h).setIn(request)
	answer, err := h.client.groups.ReserveGroup(ctx, request, h.try())
	if err != nil {
		return nil, err
	}
	if len(answer.GetReservations()) > 0 {
		return answer.GetReservations(), nil
	}
	verdict := answer.GetPlan().GetVerdict()
	if verdict.GetCode() == berthv1.VerdictCode_VERDICT_CODE_PLACED {
		return nil, notPlaced("AlreadyAssigned", fmt.Sprintf("the group of %s is already placed.", s.name()))
	}
	failure := notPlaced(verdict.GetReason(), answer.GetPlan().GetMessage())
	// The reason only says that members are missing. The field tells TryLater that they will not come.
	if invalid := verdict.GetInvalidFields(); verdict.GetCode() == berthv1.VerdictCode_VERDICT_CODE_INVALID && len(invalid) > 0 {
		failure.Metadata["field"] = invalid[0].GetField()
	}
	return nil, failure
}

// bind repeats BindGroup while a member's error is transient, and while each answer shows further members as bound.
func (s *groupSubject) bind(ctx context.Context, h *Hold) error {
	s.hasTriedBind = true
	request := &berthv1.BindGroupRequest{OwnerToken: h.options.OwnerToken}
	s.current(h).setIn(request)
	// Only the first answer has the refusal of a member. Later ones omit that member.
	var refusal error
	return repeat(ctx, func() error {
		for {
			before := len(h.Unbound())
			answer, err := h.client.groups.BindGroup(ctx, request, h.try())
			if err != nil {
				return cmp.Or(refusal, err)
			}
			passing, final := noteMembers(h, answer)
			refusal = cmp.Or(refusal, final)
			unbound := h.Unbound()
			switch {
			case len(unbound) == 0:
				return nil
			case passing != nil || refusal != nil:
				return cmp.Or(passing, refusal)
			case len(unbound) == before:
				message := fmt.Sprintf("%s is not bound, and its reservation has ended", unbound[0].GetItem().GetName())
				return newError(codes.NotFound, reasonUnknownReservation, message, nil)
			}
		}
	})
}

// noteMembers marks the bound members, and returns the first transient and the first final error of the others.
func noteMembers(h *Hold, answer *berthv1.BindGroupResponse) (passing, final error) {
	for _, member := range answer.GetMembers() {
		if member.GetFailure() == nil {
			h.markBound(member.GetItem())
		} else if failure := failureError(member.GetFailure()); failure.Passing {
			passing = cmp.Or[error](passing, failure)
		} else {
			failure.Cause = cmp.Or(failure.Cause, CauseBindFailed) // a final failure always ends the member's reservation
			final = cmp.Or[error](final, failure)
		}
	}
	return passing, final
}

func (s *groupSubject) release(ctx context.Context, h *Hold) error {
	// Without OnlyOwn, the cancelled hold of an administrator would release that of another owner.
	request := &berthv1.ReleaseGroupRequest{OwnerToken: h.options.OwnerToken, OnlyOwn: true}
	s.current(h).setIn(request)
	_, err := h.client.groups.ReleaseGroup(ctx, request, h.try())
	return err
}
