"""Words the responses that several verbs and the web pages show.

- `verdicts`: reads from a response whether the subject would be placed.
- `item_text`: one Pod or Run.
- `group_text`: one tree of groups.
- `runtime_text`: one pool of Runtime Pods.
- `status_text`: an item's place in the queue.
- `advice_text`: causes with their remedies.
- `preemption_text`: the victims of a preemption.
- `report_text`: quotations from other programs.
"""
