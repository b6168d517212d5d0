package berth

import (
	"cmp"
	"context"

	"berth.dev/go/berthv1"
)

// Filter reports whether each candidate can take the item and, if not, why. It changes nothing, and needs no UID.
// The Diagnosis counts all candidates. If NextPageToken is set, the stubs of [berthv1] can read the further rows.
func (c *Client) Filter(ctx context.Context, item *berthv1.Item) (*berthv1.FilterResponse, error) {
	return c.placement.Filter(ctx, &berthv1.FilterRequest{Item: item})
}

// Score ranks the candidates that can take the item, the best first. If candidates are named, it chooses among those.
// It changes nothing, and needs no UID. If nothing fits, Chosen is nil and the Verdict says why.
func (c *Client) Score(ctx context.Context, item *berthv1.Item, candidates ...string) (*berthv1.ScoreResponse, error) {
	return c.placement.Score(ctx, &berthv1.ScoreRequest{Item: item, Candidates: candidates})
}

// Reserve holds the place that [Client.Score] has chosen, or options.Candidate, for the item that was scored.
// Callers that score at the same time get the same choice. [Client.Hold] chooses and reserves in one step.
func (c *Client) Reserve(ctx context.Context, scored *berthv1.ScoreResponse, options HoldOptions) (*Hold, error) {
	options.Candidate = cmp.Or(options.Candidate, scored.GetChosen())
	switch {
	case scored.GetItem() == nil:
		return nil, invalid("the response names no Run or Pod: it is about a manifest")
	case options.Candidate != nil:
		return c.Hold(ctx, scored.GetItem(), options)
	case scored.GetMissingRight() != "":
		return nil, invalid("Score shows its choice only with the right to %s: use Hold", scored.GetMissingRight())
	}
	return nil, notPlaced(scored.GetVerdict().GetReason(), scored.GetVerdict().GetMessage())
}
