package berth

import (
	"cmp"
	"log/slog"
	"sync/atomic"
)

// The values of [Notice.Reason] that are about the whole client.
const (
	NoticeUnavailable   = "Unavailable"
	NoticeRenewalFailed = "RenewalFailed"
)

// Notice says why a hold waits, or which trouble the client is trying to outlast.
type Notice struct {
	// Subject is the item or group that waits, as NAMESPACE/NAME. It is empty if the notice is about the whole client.
	Subject string
	// Reason is [NoticeUnavailable], [NoticeRenewalFailed], or why the subject waits, such as Unschedulable.
	Reason string
	// Message is the same as a sentence.
	Message string
}

func (c *Client) report(notice Notice) {
	logger := cmp.Or(c.config.Logger, slog.Default()).With("reason", notice.Reason, "message", notice.Message)
	if notice.Subject == "" {
		logger.Warn("calls to Berth fail")
	} else {
		logger.Info("waiting for a place", "subject", notice.Subject)
	}
	if c.config.OnNotice != nil {
		c.config.OnNotice(notice)
	}
}

// reportTrouble reports a trouble of the whole client once, until a success resets isReported.
func (c *Client) reportTrouble(isReported *atomic.Bool, reason, message string) {
	if c.open.Err() == nil && !isReported.Swap(true) {
		c.report(Notice{Reason: reason, Message: message})
	}
}
