package container

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"muster/transport/environ"
)

// defaultPath is Docker's, for an image without one.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// softwareVariables say where software is installed. Inherited values describe the files of a host,
// such as an active conda environment, so they never apply in an image.
var softwareVariables environ.List = strings.Fields(`
	PATH LD_LIBRARY_PATH LD_PRELOAD LD_AUDIT
	LIBRARY_PATH CPATH C_INCLUDE_PATH CPLUS_INCLUDE_PATH PKG_CONFIG_PATH CMAKE_PREFIX_PATH CC CXX
	PYTHONHOME VIRTUAL_ENV CONDA_* MAMBA_* JAVA_HOME
	CUDA_HOME CUDA_PATH CUDA_ROOT ROCM_HOME ROCM_PATH OPAL_PREFIX BASH_ENV`)

// certificateVariables locate trusted authorities. With a file that the container lacks, a program
// would trust nobody. So such an inherited value stays behind, and the image's own authorities
// apply.
var certificateVariables = strings.Fields(`
	SSL_CERT_FILE SSL_CERT_DIR NIX_SSL_CERT_FILE CURL_CA_BUNDLE REQUESTS_CA_BUNDLE HTTPLIB2_CA_CERTS PIP_CERT
	GIT_SSL_CAINFO GIT_SSL_CAPATH AWS_CA_BUNDLE NODE_EXTRA_CA_CERTS GRPC_DEFAULT_SSL_ROOTS_FILE_PATH CARGO_HTTP_CAINFO`)

// LocatesSoftware reports whether AddVariables always removes a variable.
func LocatesSoftware(name string) bool { return softwareVariables.Has(name) }

// Certificates returns the values of the certificateVariables in env.
func Certificates(env map[string]string) (values []string) {
	for _, name := range certificateVariables {
		if env[name] != "" {
			values = append(values, env[name])
		}
	}
	return values
}

// DropCertificates removes the certificateVariables that have one of the missing values.
func DropCertificates(env map[string]string, missing []string) {
	for _, name := range certificateVariables {
		if slices.Contains(missing, env[name]) {
			delete(env, name)
		}
	}
}

// Notes returns what the user should know about a program that runs here with these variables.
func (c Info) Notes(variables []string) (notes []string) {
	if c.Findings.ScriptTrouble != "" {
		notes = append(notes, fmt.Sprintf("%.600s", c.Findings.ScriptTrouble))
	}
	env := byName(variables)
	_, hasChosen := env["PYTHONNOUSERSITE"]
	if slices.Contains(c.Findings.PythonHomes, env["HOME"]) && !hasChosen && env["PYTHONUSERBASE"] == "" {
		notes = append(notes, "Python may prefer the packages in ~/.local to those of the image; PYTHONNOUSERSITE=1 hides them")
	}
	return notes
}

// Variables returns the sorted environment of a program in an image. outer is the environment that
// the program would have on the host. missing is as in DropCertificates.
func Variables(outer, image []string, missing ...string) (all []string) {
	env := byName(outer)
	DropCertificates(env, missing)
	AddVariables(env, image)
	for name, value := range env {
		all = append(all, name+"="+value)
	}
	slices.Sort(all)
	return all
}

// AddVariables removes softwareVariables from env, and adds the image's variables that env lacks.
func AddVariables(env map[string]string, image []string) {
	maps.DeleteFunc(env, func(name, _ string) bool { return softwareVariables.Has(name) })
	for name, value := range byName(image) {
		// An inherited PYTHONPATH mostly names the user's code, so only the image's own replaces it.
		if _, isOuter := env[name]; !isOuter || name == "PYTHONPATH" {
			env[name] = value
		}
	}
	if env["PATH"] == "" {
		env["PATH"] = defaultPath
	}
}

// byName turns NAME=value entries into a map, and skips malformed entries.
func byName(variables []string) map[string]string {
	env := map[string]string{}
	for _, v := range variables {
		if name, value, ok := strings.Cut(v, "="); ok && name != "" && !strings.Contains(v, "\x00") {
			env[name] = value
		}
	}
	return env
}
