package process

// killOrphan reports that the recorded process is not running. On Windows, a node's children end with it, because they are in its job.
func killOrphan(record) bool { return false }
