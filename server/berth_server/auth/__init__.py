"""Authentication, authorization, audit and rate limits, for any transport."""
