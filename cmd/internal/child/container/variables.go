package container

import (
	"maps"
	"slices"
	"strings"

	"muster/transport/environ"
)

// defaultPath is Docker's, for an image without one.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// softwareVariables say where software is installed. Their outer values describe the files of a
// host, such as an active conda environment, so they never apply in an image.
var softwareVariables environ.List = strings.Fields(`
	PATH LD_LIBRARY_PATH LD_PRELOAD LD_AUDIT
	LIBRARY_PATH CPATH C_INCLUDE_PATH CPLUS_INCLUDE_PATH PKG_CONFIG_PATH CMAKE_PREFIX_PATH CC CXX
	PYTHONHOME VIRTUAL_ENV CONDA_* MAMBA_* JAVA_HOME
	CUDA_HOME CUDA_PATH CUDA_ROOT ROCM_HOME ROCM_PATH OPAL_PREFIX BASH_ENV`)

// Variables returns the sorted variables of a program in an image. outer are those that it would
// inherit without one.
func Variables(outer, image []string) (all []string) {
	env := byName(outer)
	AddVariables(env, image)
	for name, value := range env {
		all = append(all, name+"="+value)
	}
	slices.Sort(all)
	return all
}

// AddVariables is Variables for a map, which it changes.
func AddVariables(env map[string]string, image []string) {
	maps.DeleteFunc(env, func(name, _ string) bool { return softwareVariables.Has(name) })
	for name, value := range byName(image) {
		// An outer PYTHONPATH mostly names the user's own code, so it yields only to another one.
		if _, isOuter := env[name]; !isOuter || name == "PYTHONPATH" {
			env[name] = value
		}
	}
	if env["PATH"] == "" {
		env["PATH"] = defaultPath
	}
}

// byName leaves out what no process could get as a variable.
func byName(variables []string) map[string]string {
	env := map[string]string{}
	for _, v := range variables {
		if name, value, ok := strings.Cut(v, "="); ok && name != "" && !strings.Contains(v, "\x00") {
			env[name] = value
		}
	}
	return env
}
