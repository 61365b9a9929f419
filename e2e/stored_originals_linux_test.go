package e2e

// addCreatedModel creates the original "signed" on tower with an API key.
func (r *room) addCreatedModel(facts *storedFacts) {
	facts.CreatorKey = firstWord(r.at("studio", "key create --name author --role operator"))
	r.until("tower knows the key", func() bool {
		_, err := r.try(roomCommand("tower", "nodes --token "+facts.CreatorKey)...)
		return err == nil
	})

	r.must("curl", "-sf", "http://"+roomAPI("tower")+"/api/copy", "-H", "Authorization: Bearer "+facts.CreatorKey,
		"-d", `{"source":"personal","destination":"signed"}`)
	r.at("tower", "place signed --nodes tower")
	r.until("tower has the only replica of signed", func() bool {
		return r.shows("studio", "models", `models.#(name=="signed:latest").replicas.#.node|@ugly`).Raw == `["tower"]`
	})
}

// addCopiedModel creates the original "copied" on tower, and gives it a managed replica on studio.
func (r *room) addCopiedModel() {
	r.must("curl", "-sf", "http://"+roomAPI("tower")+"/api/copy", "-d", `{"source":"personal","destination":"copied"}`)
	r.at("tower", "place copied --replicas 2 --nodes studio,tower")
	r.until("studio knows where its replica has come from", func() bool {
		return r.shows("studio", "nodes", `nodes.#(name=="studio").models.#(name=="copied:latest").copied_from`).Exists()
	})
}

// checkOriginalStays tries to delete one of tower's originals through studio.
func (r *room) checkOriginalStays(model, flags string) {
	r.t.Helper()
	output, err := r.try(roomCommand("studio", "rm "+model+flags)...)
	if err == nil || !r.holds("tower", model) {
		r.t.Errorf("rm %s on studio: got %v and %q, want a refusal, and tower to keep its original", model, err, output)
	}
}
