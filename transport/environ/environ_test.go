package environ

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPortable(t *testing.T) {
	chosen := ChosenVariable + "=" + Checksum("A", "1") + "," + Checksum("B", "1")
	for given, want := range map[string]string{
		chosen + ";A=1;B=2;C=1;TMPDIR=/t;SSH_TTY=x":                                       "B:2 C:1",
		"PMIX_SYSTEM_TMPDIR=/t;OMPI_MCA_pmix=x":                                           "OMPI_MCA_pmix:x PMIX_SYSTEM_TMPDIR:/t",
		"PMIX_RANK=0;PMIX_SYSTEM_TMPDIR=/t;OMPI_MCA_pmix=x;PMIX_MCA_gds=y;OMPI_MCA_btl=z": "OMPI_MCA_btl:z PMIX_MCA_gds:y",
		"OMPI_MCA_plm_rsh_agent=ssh;OMPI_MCA_plm=rsh":                                     "OMPI_MCA_plm:rsh OMPI_MCA_plm_rsh_agent:ssh",
		"OMPI_MCA_plm_rsh_agent=m mpirun launch;OMPI_MCA_hwloc_base_binding_policy=core":  "OMPI_MCA_hwloc_base_binding_policy:core",
		"PYTHONPATH=/proc/self/fd/62":                                                     "",
		"PYTHONPATH=/a:/proc/self/fd/62:/b":                                               "PYTHONPATH:/a:/b",
	} {
		require.Equal(t, "map["+want+"]", fmt.Sprint(Portable(strings.Split(given, ";"))), given)
	}
}

func TestPython_HasTheSameLists(t *testing.T) {
	content, err := os.ReadFile("../../deploy/python/muster/_environment.py")
	require.NoError(t, err)
	source := string(content)
	for name, list := range map[string]List{
		"LOGIN": Login, "LOCAL": local, "MPI_PROCESS": mpiProcess, "MPI_SETTINGS": mpiSettings, "MPI_JOB": mpiJob, "MPI_SIGNS": mpiSigns,
		"MPIRUN": mpirun,
	} {
		_, copied, _ := strings.Cut(source, "\n"+name+` = """`)
		copied, _, _ = strings.Cut(copied, `"""`)
		require.ElementsMatch(t, list, strings.Fields(copied), name)
	}
	require.Contains(t, source, `CREDENTIALS = ["`+strings.Join(Credentials, `", "`)+`"]`)
	require.Contains(t, source, fmt.Sprintf("CHOSEN_VARIABLE = %q\nMPIRUN_SIGN = %q\nSTANDBY_PATH = %q", ChosenVariable, mpirunSign, standbyPath))
}
