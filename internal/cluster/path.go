package cluster

// Path is how one node reaches another.
type Path string

// The paths, from best to worst.
const (
	Direct  Path = "direct"  // one node dialed the other
	Punched Path = "punched" // both dialed at the same moment, through their routers
	Relayed Path = "relayed" // a third member passes the encrypted bytes on
)
