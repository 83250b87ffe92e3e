package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
)

// unknownCommand returns the word that stands where cmd expects one of its commands; "" if there
// is none. The flags of cmd have been parsed, at least as far as the first wrong one.
func unknownCommand(cmd *cobra.Command) string {
	args := cmd.Flags().Args()
	if !cmd.HasAvailableSubCommands() || len(args) == 0 || cmd.ValidateArgs(args[:1]) == nil {
		return ""
	}
	return args[0]
}

// missingSlurmCommand returns the error for a command of Slurm that Muster lacks, or else nil.
func missingSlurmCommand(cmd *cobra.Command) error {
	word := unknownCommand(cmd)
	nearest := commandsForSlurm[word]
	if nearest == "" {
		return nil
	}
	return base.WithCode(base.ExitUsage, fmt.Errorf("there is no %s as in Slurm; the nearest command is 'muster %s'", word, nearest))
}

// synonyms maps the command names of other tools to the Muster command for the same purpose.
var synonyms = map[string]string{
	"snapshot": "state save", "backup": "state save", "doctor": "status", "kill": "cancel", "nodes": "hosts", "describe": "explain",
	"init": "setup", "top": "ps", "log": "logs",
}

// commandHint names the command that was probably meant, if cmd was given an unknown one.
func commandHint(cmd *cobra.Command) string {
	word := unknownCommand(cmd)
	if word == "" {
		return ""
	}
	if synonym := synonyms[word]; synonym != "" && !cmd.HasParent() {
		return fmt.Sprintf("The nearest command is 'muster %s'.\n", synonym)
	}
	var names, deeper []string
	for _, child := range availableCommands(cmd) {
		names = append(names, child.Name())
		for _, grandchild := range availableCommands(child) {
			if grandchild.Name() == word {
				deeper = append(deeper, "'"+grandchild.CommandPath()+"'")
			}
		}
	}
	if len(deeper) > 0 {
		return "Did you mean " + strings.Join(deeper, " or ") + "?\n"
	}
	nearest := parse.Nearest(word, names)
	if !parse.IsTypo(word, nearest) {
		return ""
	}
	return fmt.Sprintf("The nearest command is '%s %s'.\n", cmd.CommandPath(), nearest)
}

// availableCommands returns the commands directly below cmd that its help lists.
func availableCommands(cmd *cobra.Command) (available []*cobra.Command) {
	for _, child := range cmd.Commands() {
		if child.IsAvailableCommand() {
			available = append(available, child)
		}
	}
	return available
}
