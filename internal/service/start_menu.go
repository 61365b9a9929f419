package service

// startMenu is one of the two Start menus that Windows merges. Our entry there opens the web UI.
//
// The entry is a convenience, so a failure to add or remove it fails no installation. A policy may forbid changes of the Start menu.
type startMenu int

const (
	usersStartMenu startMenu = iota
	machinesStartMenu
)
