"""The storage objects that restrict where a Pod can run. The NodeVolumes and VolumeBinding plugins use them."""
