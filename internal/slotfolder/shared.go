package slotfolder

// Shared returns the folder that `ollamamax cache on` has made, if this process may write there. Otherwise it returns "".
func Shared() string { return "" }
