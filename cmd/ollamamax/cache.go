package main

import "github.com/spf13/cobra"

func cacheCommand() *cobra.Command {
	return groupCommand("cache", "Keep long conversations on the disk, so that no engine reads them twice",
		cacheOnCommand(), cacheOffCommand())
}
