"""The adapters ("kinds") for the objects that Berth schedules: Pods and Runs.

Each kind has its own package with the same layout. Kinds do not import each other, and only `app` imports them.
"""
