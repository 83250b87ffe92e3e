package lint

import (
	"fmt"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// unrendered matches fenced code and comments, in which GitHub sees no heading and no link.
	unrendered = regexp.MustCompile("(?ms)^ *```.*?^ *```$|<!--.*?-->")
	// localLink matches a link without a scheme: its path, which may be empty, and its heading.
	localLink   = regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]*))?\)`)
	headingLine = regexp.MustCompile(`(?m)^#{1,6} +(.*?)(?: +#+)? *$`)
	// notInAnchor matches what GitHub drops from a heading: the targets of links, and punctuation.
	notInAnchor = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pM\pN_ -]`)
)

// A pageLink leads to a page, and to one of its headings unless anchor is empty.
type pageLink struct{ page, anchor string }

// pageLinks returns the links that a reader of a page can follow to the given pages. A link to a
// directory leads to its README.
func pageLinks(pages map[string]string, from string) (links []pageLink) {
	for _, m := range localLink.FindAllStringSubmatch(unrendered.ReplaceAllString(pages[from], ""), -1) {
		target := from
		if m[1] != "" {
			target = path.Join(path.Dir(from), m[1])
		}
		for _, page := range []string{target, path.Join(target, "README.md")} {
			if _, exists := pages[page]; exists {
				links = append(links, pageLink{page, m[2]})
			}
		}
	}
	return links
}

// anchorsOf returns the names that GitHub gives to the headings of a page. It numbers those that
// repeat.
func anchorsOf(text string) (anchors []string) {
	for _, m := range headingLine.FindAllStringSubmatch(unrendered.ReplaceAllString(text, ""), -1) {
		base := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		anchor := base
		for n := 1; slices.Contains(anchors, anchor); n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// lostHeadings lists the links of a page to headings that do not exist.
func lostHeadings(pages map[string]string, from string) (lost []string) {
	for _, link := range pageLinks(pages, from) {
		if link.anchor == "" {
			continue
		}
		anchor, err := url.PathUnescape(link.anchor)
		if err != nil || !slices.Contains(anchorsOf(pages[link.page]), anchor) {
			lost = append(lost, link.page+"#"+link.anchor)
		}
	}
	return lost
}

func TestPages_HeadingsExist(t *testing.T) {
	pages := pagesOf(t)
	for from := range pages {
		assert.Empty(t, lostHeadings(pages, from), "%s links to headings that do not exist", from)
	}
}

func TestPages_HeadingsExist_Snippets(t *testing.T) {
	target := "# Title\n## 1. Install `muster run`\n## Stop, or --wait?\n## See [the SDK](sdk.md)\n" +
		"## Größe_2\n## Title\n```sh\n# in code\n```\n<!-- test\n# hidden\n-->\n## Last\n"
	for link, exists := range map[string]bool{
		"b/README.md":                      true,
		"b/README.md#title":                true,
		"b/README.md#title-1":              true,
		"b/README.md#1-install-muster-run": true,
		"b/README.md#stop-or---wait":       true,
		"b/README.md#see-the-sdk":          true,
		"b/README.md#gr%C3%B6%C3%9Fe_2":    true,
		"b#last":                           true,
		"#own":                             true,
		"main.go#L10":                      true,
		"b/README.md#title-2":              false,
		"b/README.md#Title":                false,
		"b/README.md#stop-or-wait":         false,
		"b/README.md#in-code":              false,
		"b/README.md#hidden":               false,
		"b#own":                            false,
		"#title":                           false,
	} {
		pages := map[string]string{"docs/a.md": "# Own\n[x](" + link + ")", "docs/b/README.md": target}
		require.Equal(t, exists, len(lostHeadings(pages, "docs/a.md")) == 0, link)
	}
}

// unreachable lists the pages of the manual to which no chain of links leads from the top README.
func unreachable(pages map[string]string) []string {
	reached := []string{"README.md"}
	for i := 0; i < len(reached); i++ {
		for _, link := range pageLinks(pages, reached[i]) {
			if !slices.Contains(reached, link.page) {
				reached = append(reached, link.page)
			}
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(pages)), func(page string) bool {
		return !strings.HasPrefix(page, "deploy/docs/") || slices.Contains(reached, page)
	})
}

func TestPages_AreReachable(t *testing.T) {
	require.Empty(t, unreachable(pagesOf(t)), "readers cannot find these pages; add them to deploy/docs/README.md")
}

func TestPages_AreReachable_Snippets(t *testing.T) {
	pages := map[string]string{
		"README.md":             "[x](deploy/docs)\n```\n[x](deploy/docs/code.md)\n```\n<!-- [x](deploy/docs/hidden.md) -->",
		"deploy/docs/README.md": "[x](a/near.md#heading)",
		"deploy/docs/a/near.md": "[x](../far.md) [x](../README.md)",
		"deploy/docs/far.md":    "",
		"deploy/docs/code.md":   "[x](hidden.md)",
		"deploy/docs/hidden.md": "[x](code.md) [x](far.md)",
		"deploy/other.md":       "",
	}
	require.Equal(t, []string{"deploy/docs/code.md", "deploy/docs/hidden.md"}, unreachable(pages))
}
