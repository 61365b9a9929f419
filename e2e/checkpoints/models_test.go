package checkpoints

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// Equal texts through a node prove something only if a wrong KV cache would change them.
func TestAResponseDependsOnThePromptBeforeTheBranch(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)

	for _, m := range []model{hybrid, sliding} {
		t.Run(m.parser, func(t *testing.T) {
			t.Parallel()
			o := borrowOllama(t, m, oneSlot)
			d := dice{rand.New(rand.NewPCG(1, 1))}
			rest := d.english(600)

			var texts []string
			for range 2 {
				c := conversation{route: chatRoute, system: d.english(200) + " " + rest, limit: 8}
				texts = append(texts, post(t, o.url()+c.route, "", encode(c.asking("why").body())).Text)
			}
			if texts[0] == texts[1] || texts[0] != strings.ToUpper(texts[0]) {
				t.Errorf("got %q, want two different texts of capital letters", texts)
			}
		})
	}
}
