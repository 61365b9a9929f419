package api

// Downloading is the response of a Download without a stream. The download has begun.
type Downloading struct {
	Model
	// Warning is for the user who asked, such as that the model may not be the newest.
	Warning string `json:"warning,omitempty"`
}
