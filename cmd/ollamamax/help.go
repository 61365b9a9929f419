package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// everydayTitle is the title of the first group of commands in the help.
const everydayTitle = "Everyday commands"

// arrangeHelp moves the everyday commands to the first group, and leaves out those that only repeat another command.
func arrangeHelp(root *cobra.Command) {
	everyday := []string{"status", "ui", "models", "pull", "rm", "ps", "stop", "failover", "cancel", "drain", "undrain", "invite", "doctor"}
	// `status` lists the nodes too, `remove` can name this node, and --version prints the version.
	repeats := []string{"nodes", "leave", "version"}

	var unlisted []*cobra.Command
	for _, cmd := range root.Commands() {
		if slices.Contains(everyday, cmd.Name()) {
			cmd.GroupID = everydayTitle
		}
		if slices.Contains(repeats, cmd.Name()) {
			unlisted = append(unlisted, cmd)
		}
	}

	// They are hidden only while the help is printed, so that completion and suggestions still know them.
	setHidden := func(hidden bool) {
		for _, cmd := range unlisted {
			cmd.Hidden = hidden
		}
	}
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		setHidden(true)
		defer setHidden(false)
		printHelp(cmd, args)
	})
}
