package berth

import (
	"context"

	"berth.dev/go/berthv1"
)

// Filter reports whether each candidate can take the item and, if not, why. It changes nothing, and needs no UID.
// The Diagnosis counts all candidates. If NextPageToken is set, the stubs of [berthv1] can read the further rows.
func (c *Client) Filter(ctx context.Context, item *berthv1.Item) (*berthv1.FilterResponse, error) {
	return c.placement.Filter(ctx, &berthv1.FilterRequest{Item: item})
}

// Score ranks the candidates that can take the item, the best first. If candidates are named, it reports only those.
// It changes nothing, and needs no UID. If nothing fits, Chosen is nil and the Verdict says why.
func (c *Client) Score(ctx context.Context, item *berthv1.Item, candidates ...string) (*berthv1.ScoreResponse, error) {
	return c.placement.Score(ctx, &berthv1.ScoreRequest{Item: item, Candidates: candidates})
}
