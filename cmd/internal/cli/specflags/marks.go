package specflags

import "muster/cmd/internal/cli/flagdef"

// These marks arrange the help of submit. A flag declared with sizeHelp.At(20) appears in the
// section "Size", sorted by its position 20. Positions leave gaps for new flags.
var (
	// ShortHelp marks the flags that -h shows.
	ShortHelp = flagdef.Mark{Name: "short help"}

	// HelpGroups are the sections of --help, whose titles are the names of the marks. A flag
	// without a group follows under "Other".
	HelpGroups = []flagdef.Mark{basicsHelp, sizeHelp, resourcesHelp, timeHelp, failuresHelp, filesHelp, orderHelp}

	basicsHelp    = flagdef.Mark{Name: "Basics"}
	sizeHelp      = flagdef.Mark{Name: "Size"}
	resourcesHelp = flagdef.Mark{Name: "Resources"}
	timeHelp      = flagdef.Mark{Name: "Time"}
	failuresHelp  = flagdef.Mark{Name: "Failures"}
	filesHelp     = flagdef.Mark{Name: "Files"}
	orderHelp     = flagdef.Mark{Name: "Order"}
)

// These marks restrict where a flag may be given. If a command line has several forbidden flags,
// the error names the flag with the lowest position, or among equals the first one declared.
var (
	// NotForShell marks the flags that the command shell hides and refuses.
	NotForShell = flagdef.Mark{Name: "not for shell"}
	// CommandLineOnly marks the flags that are not keys of job files.
	CommandLineOnly = flagdef.Mark{Name: "command line only"}
	// WholeJob marks the flags that apply to a job as a whole, such as --name. A job file has them at
	// its top level, and its roles do not inherit them.
	WholeJob = flagdef.Mark{Name: "whole job"}

	// needsProgram marks the flags that are refused for a world without a program.
	needsProgram = flagdef.Mark{Name: "needs program"}
	// needsRestart marks the flags that tune restarts. They are refused if nothing restarts.
	needsRestart = flagdef.Mark{Name: "needs restart"}
)
