package rankenv

import (
	"fmt"
	"slices"
	"strings"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// programSecrets returns the secret variables that a program gets. A program in an image, or a
// batch script, does not get the login for the registry.
func programSecrets(exec *musterv1.Exec) []*musterv1.SecretVariable {
	if exec.GetImage() == nil && !exec.GetSteps() {
		return exec.GetSecrets()
	}
	return slices.DeleteFunc(slices.Clone(exec.GetSecrets()), isImageCredentials)
}

func isImageCredentials(v *musterv1.SecretVariable) bool {
	return v.GetName() == environ.ImageCredentials
}

// ImageCredentials returns the login for the registry of a program's image; nil if it has none.
// known is false if the login exists but the agent lacks its value.
func ImageCredentials(exec *musterv1.Exec) (credentials []byte, known bool) {
	i := slices.IndexFunc(exec.GetSecrets(), isImageCredentials)
	if i < 0 {
		return nil, true
	}
	return exec.Secrets[i].Value, exec.Secrets[i].Value != nil
}

// CheckSecrets refuses to start a program without the value of a secret variable.
func CheckSecrets(exec *musterv1.Exec) error {
	for _, v := range programSecrets(exec) {
		if v.Value == nil {
			return fmt.Errorf("the secret variable %s has no value: "+
				"the cluster cannot decrypt it, or the agent was restarted just before the start; "+
				"give --secret-env again with 'muster world update' or a new job", v.GetName())
		}
	}
	return nil
}

// SecretLines returns the lines of all secret values, the longest first. known is false if a value
// is missing, as it is after a restarted agent has adopted the program.
func SecretLines(exec *musterv1.Exec) (lines []string, known bool) {
	var values []string
	for _, v := range programSecrets(exec) {
		if v.Value == nil {
			return nil, false
		}
		values = append(values, string(v.Value))
	}
	return keeper.SecretLines(values), true
}

// SecretNames returns the names of the secret variables that a program gets.
func SecretNames(exec *musterv1.Exec) (names []string) {
	for _, v := range programSecrets(exec) {
		names = append(names, v.GetName())
	}
	return names
}

// Redact removes the values of secret variables from a text that goes to the cluster. If they are
// unknown, it returns no text.
func Redact(text string, exec *musterv1.Exec) string {
	lines, known := SecretLines(exec)
	if !known {
		return ""
	}
	var pairs []string
	for _, line := range lines {
		pairs = append(pairs, line, keeper.Redacted)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}
