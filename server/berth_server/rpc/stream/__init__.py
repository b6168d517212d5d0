"""The Drive RPC, which multiplexes a scheduling client's calls (pop, plan, bind and others) on one stream."""
