"""The storage objects that restrict where a Pod can run. The NodeVolumes plugin filters by them."""
