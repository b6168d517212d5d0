"""Standing reservations, which keep large items and gangs from starving behind a stream of small ones.

For example, a Pod needs all 8 GPUs of a Node, and each GPU that becomes free is taken at once by a Pod that needs one.
After `reserveAfter`, Berth chooses the Node that is likely to be empty soonest, and keeps each GPU that is freed there
until the large Pod starts. Nothing is evicted. The item or tree that waits is the reservation's *owner*.

- `keeper`: decides who gets a reservation, and when it moves or ends. Start here.
- `owners`: finds what a key of the queue has to place, and whether it may be an owner.
- `planner`: chooses the candidates on which an owner will fit soonest.
- `forecast`: predicts when the running items end.
- `patience`: counts how long each candidate has been kept without progress.
- `post_filter`: notifies the keeper of each failed attempt of a gang.

This package only maintains the records (`state.holds.Standing`). The filters and `framework.steering` apply them.
"""
