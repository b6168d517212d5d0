package berth

import (
	"context"
	"errors"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"berth.dev/go/berthv1"
)

var (
	// ErrClosed ends the holds of a client that is closed, and fails its later calls.
	ErrClosed = errors.New("the client of Berth is closed")
	// ErrReleased ends the context of a hold at [Hold.Release].
	ErrReleased = errors.New("the hold was released")
)

// ReasonNotPlaced is the [Error.Reason] of a hold that got no place. The metadata "why" has the reason in one word.
const ReasonNotPlaced = "NOT_PLACED"

const reasonUnknownReservation = "UNKNOWN_RESERVATION"

// Error is a failed call, or the loss of a reservation. Find it with [errors.As].
type Error struct {
	Code codes.Code
	// Reason is one of Berth's reasons, such as UNKNOWN_ITEM. It is empty if the error is gRPC's own, such as a timeout.
	Reason string
	// Message is a sentence for the user.
	Message string
	// Cause says why the reservation has ended, such as Revoked or Expired. It is empty if none is known to have ended.
	Cause string
	// Passing is true if the same call may succeed later. The client has then repeated the call until its deadline.
	// Any other error is final.
	Passing bool
	// Metadata has the values that the message mentions.
	Metadata map[string]string

	retryAfter time.Duration
	status     *status.Status
}

func (e *Error) Error() string { return e.Message }

// GRPCStatus lets [status.Code] and [status.FromError] read the error, with the server's details.
func (e *Error) GRPCStatus() *status.Status {
	if e.status != nil {
		return e.status
	}
	return status.New(e.Code, e.Message)
}

func newError(code codes.Code, reason, message string, metadata map[string]string) *Error {
	return &Error{
		Code:     code,
		Reason:   reason,
		Message:  message,
		Cause:    metadata["cause"],
		Passing:  isPassing(code, reason, metadata),
		Metadata: metadata,
	}
}

func isPassing(code codes.Code, reason string, metadata map[string]string) bool {
	if reason == "" {
		// The answer did not arrive. If the caller itself has cancelled the call, its context ends the tries.
		return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled
	}
	if metadata["passing"] == "true" {
		return true
	}
	// A server of 0.2.0 does not mark its passing errors.
	return code == codes.Unavailable || reason == "OVER_LIMIT" || metadata["kept"] != "" || metadata["leader_address"] != ""
}

// asError converts any error but nil. One that has no gRPC status, such as ErrClosed, is final.
func asError(err error) *Error {
	if converted, ok := errors.AsType[*Error](err); ok {
		return converted
	}
	received := status.Convert(err)
	var info *errdetails.ErrorInfo
	var retry *errdetails.RetryInfo
	for _, detail := range received.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			info = detail
		case *errdetails.RetryInfo:
			retry = detail
		}
	}
	converted := newError(received.Code(), info.GetReason(), received.Message(), info.GetMetadata())
	converted.retryAfter = retry.GetRetryDelay().AsDuration()
	converted.status = received
	return converted
}

// failureError converts an error that is part of an answer, as for one member of a group.
func failureError(failure *berthv1.Failure) *Error {
	return newError(codes.Code(failure.GetCode()), failure.GetReason(), failure.GetMessage(), failure.GetMetadata())
}

func notPlaced(why, message string) *Error {
	return newError(codes.FailedPrecondition, ReasonNotPlaced, message, map[string]string{"why": why})
}

// mayHaveWorked reports whether a failed call may have had its effect. Only a refusal by Berth says that it has not.
func mayHaveWorked(ctx context.Context, err error) bool {
	failure := asError(err)
	return ctx.Err() != nil || failure.Passing || failure.Reason == ""
}

// hasEnded reports whether the error says that a reservation no longer exists.
func (e *Error) hasEnded() bool {
	return !e.Passing && (e.Cause != "" || e.Reason == reasonUnknownReservation)
}
