package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
)

// These steps only submit images, since not every machine can run a container.

// pushImage starts a registry that demands a login. It returns the name of an image there, and a
// user who has that login.
func (c *site) pushImage() (image string, owner user) {
	registry := imagetest.StartPublicRegistry(c.t)
	layer := imagetest.Layer(c.t, imagetest.File("data", ""))
	image = registry.Push(c.t, "lab/train:1", imagetest.Image(c.t, imagetest.Config{}, layer))
	registry.Intercept(imagetest.RequireLogin)
	registry.DockerConfig = imagetest.Login(c.t, registry.Host, imagetest.Password)
	return image, c.with(registry.Env()...)
}

func (o tour) images() {
	image, owner := o.pushImage()
	asOwner := tour{&site{user: owner}, o.found}
	asOwner.show("pin-image", "--credentials", image) // for the Python SDK
	asOwner.show("submit --dry-run", "--mount /sets:/in:ro --hosts a --avoid-hosts b --image", image)
}

func addVariablesOfImages(found surface, c *site) {
	image, owner := c.pushImage()
	if strings.Contains(owner.run("pin-image", image).out, "sha256:") {
		found.add("muster reads DOCKER_CONFIG")
		found.add("muster reads SSL_CERT_FILE")
	}

	registry, _, _ := strings.Cut(image, "/")
	login, err := os.ReadFile(filepath.Join(imagetest.Login(c.t, registry, imagetest.Password), "config.json"))
	require.NoError(c.t, err)
	c.write("logins/docker-config.json", string(login))
	c.write("logins/.credentials", fmt.Sprintf("machine %s login %s password %s\n", registry, imagetest.User, imagetest.Password))
	withoutDocker := owner.with("DOCKER_CONFIG=" + c.path("absent"))
	for _, name := range []string{"APPTAINER_CONFIGDIR", "SINGULARITY_CONFIGDIR", "ENROOT_CONFIG_PATH"} {
		if strings.Contains(withoutDocker.with(name+"="+c.path("logins")).run("pin-image", image).out, "sha256:") {
			found.add("muster reads %s", name)
		}
	}
}

func addExitCodesOfImages(found surface, c *site) {
	image, owner := c.pushImage()
	exits := func(meaning, line string) { found.add("%s: %d", meaning, owner.run(line).code) }
	exits("pin-image: success", "pin-image "+image)
	exits("pin-image: the tag does not exist", "pin-image "+image+"-absent")
	exits("submit --image: the tag does not exist", "submit --image "+image+"-absent")
	exits("submit --image: the file does not exist", "submit --image ./absent.tar")
	exits("submit --mount: the job has no image", "submit --mount /sets -- true")
}
