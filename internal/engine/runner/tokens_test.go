package runner

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
)

func TestTheTokensOfAFileAreReadInBothFormats(t *testing.T) {
	for name, c := range map[string]struct{ words, want []int32 }{
		"plain":         {[]int32{fileMagic, 2, 2, 7, 8, 99}, []int32{7, 8}},
		"packed":        {[]int32{fileMagic, 4, 6, -1, 1, 2, 7, 8, 0, 99}, []int32{7, 8}},
		"another magic": {[]int32{1, 2, 2, 7, 8}, nil},
		"another count": {[]int32{fileMagic, 4, 7, -1, 1, 3, 7, 8, 9, 0}, nil},
		"a huge count":  {[]int32{fileMagic, 2, 1 << 30, 7, 8, 9, 10, 11}, nil},
		"truncated":     {[]int32{fileMagic, 2, 2, 7}, nil},
		"empty":         {},
	} {
		file, _ := binary.Append(nil, binary.LittleEndian, c.words)
		if got, err := Tokens(bytes.NewReader(file), 2); !slices.Equal(got, c.want) || (err == nil) != (c.want != nil) {
			t.Errorf("%s: %v, %v; want %v", name, got, err, c.want)
		}
	}
}
