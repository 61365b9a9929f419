package process

// killOrphan has nothing to end, because Windows ends a job's processes with the node that has started them.
func killOrphan(record) bool { return false }
