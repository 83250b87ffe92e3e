package container

import (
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

// Variables returns the sorted environment of a program in an image. outer is the environment that
// the program would have on the host.
func Variables(outer, image []string) (all []string) {
	env := byName(outer)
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
