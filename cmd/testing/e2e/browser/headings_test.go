package browser

import (
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
)

// brokenWords lists the words of visible table headings that the page draws on several lines.
const brokenWords = `{
	const broken = [];
	for (const heading of document.querySelectorAll("th")) {
		const texts = document.createTreeWalker(heading, NodeFilter.SHOW_TEXT);
		while (texts.nextNode()) {
			for (const { 0: word, index } of texts.currentNode.data.matchAll(/\w+/g)) {
				const range = new Range();
				range.setStart(texts.currentNode, index);
				range.setEnd(texts.currentNode, index + word.length);
				if (new Set([...range.getClientRects()].map(box => box.top)).size > 1) broken.push(word);
			}
		}
	}
	return broken;
}`

// TestHeadings_BreakOnlyBetweenWords has hosts whose last columns are empty, so that only the
// headings give those columns a width.
func TestHeadings_BreakOnlyBetweenWords(t *testing.T) {
	t.Parallel()
	play(t, func(s *stage) {
		s.train("")
		s.muster("team set vision --gpus 8")
		s.muster("submit --name sweep --array 0-3 -- ./train")
		p := s.logIn()
		// Each page has been drawn once its selector matches.
		for fragment, selector := range map[string]string{
			allJobs: ".jobs td", "#/queue": ".queue td", "#/usage": ".users td", "#/hosts": ".hosts td", "#/hosts/gpu-a": ".facts",
			"#/jobs/sweep": ".grid td", "#/w/train": ".facts", "#/w/train/0": ".rank", "#/events": ".events", "#/cluster": ".nodes td",
		} {
			p.visit(fragment)
			p.see(selector, "")
			for _, width := range []int64{390, 768, 1024, 1280, 1366, 1440, 1920} {
				p.do(chromedp.EmulateViewport(width, 800))
				p.until("innerWidth === $[0]", width)
				assert.Empty(t, eval[[]string](p, brokenWords), "%s at %d pixels", fragment, width)
				p.fits()
			}
		}
	})
}
