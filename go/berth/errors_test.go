package berth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The Python tests check that the table has every word of the server, and that the Python SDK agrees with it too.
func TestTryLaterAgreesWithTheSharedTable(t *testing.T) {
	text, err := os.ReadFile("testdata/try_later.json")
	if err != nil {
		t.Fatal(err)
	}
	var table map[string]map[string]bool
	if err := json.Unmarshal(text, &table); err != nil {
		t.Fatal(err)
	}
	errorWith := map[string]func(string) error{
		"reason": func(word string) error { return newError(codes.Aborted, word, "", nil) },
		"why":    func(word string) error { return notPlaced(word, "") },
		"cause": func(word string) error {
			return newError(codes.NotFound, reasonUnknownReservation, "", map[string]string{"cause": word})
		},
	}
	for key, words := range table {
		for word, want := range words {
			if got := TryLater(errorWith[key](word)); got != want {
				t.Errorf("with the %s %s, TryLater is %v", key, word, got)
			}
		}
	}
}

func TestTryLaterOfOtherErrors(t *testing.T) {
	invalidMember := notPlaced("Unresolvable", "")
	invalidMember.Metadata["field"] = "spec.tolerations[0].operator"
	for name, test := range map[string]struct {
		err  error
		want bool
	}{
		"no error":                 {nil, false},
		"another library's error":  {errors.New("no"), false},
		"a released hold":          {ErrReleased, false},
		"an invalid member":        {invalidMember, false},
		"a conflict with its bind": {newError(codes.Aborted, "RESERVATION_CONFLICT", "", map[string]string{"why": "AlreadyAssigned"}), false},
		"a closed client":          {ErrClosed, true},
		"a cancelled context":      {context.Canceled, true},
		"a context that ran out":   {context.DeadlineExceeded, true},
		"a lost connection":        {status.Error(codes.Unavailable, "gone"), true},
		"a wrapped refusal":        {fmt.Errorf("placing: %w", notPlaced("NoRuntimePods", "")), true},
		"a bind that is kept":      {newError(codes.FailedPrecondition, "BIND_REFUSED", "", map[string]string{"kept": "true", "passing": "true"}), true},
	} {
		if got := TryLater(test.err); got != test.want {
			t.Errorf("for %s, TryLater is %v", name, got)
		}
	}
}
