"""Custom plugins: those that users write against `berth.plugins`, adapted to the engine's internal contracts.

`loading` finds and validates them. `views` builds what they may read, `calls` runs them and checks their answers,
`answers` caches those, and `adapters` presents them to the engine.
"""
