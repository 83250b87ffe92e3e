package cli

import "github.com/spf13/cobra"

// addSection adds commands to root, under a heading of its help.
func addSection(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// defaultInWords is the key of the annotation that describeDefault sets.
const defaultInWords = "default"

// describeDefault gives the manual words for a default that depends on the machine. The help still
// prints the value.
func describeDefault(cmd *cobra.Command, name, words string) {
	cmd.Flags().Lookup(name).Annotations = map[string][]string{defaultInWords: {words}}
}
