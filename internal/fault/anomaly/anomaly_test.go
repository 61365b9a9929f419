package anomaly

import (
	"encoding/csv"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"unsafe"
)

// generator returns the value at a place of a series.
type generator func(place int, random *rand.Rand) float64

func noise(_ int, r *rand.Rand) float64 { return 50 + r.NormFloat64() }

func daily(i int, r *rand.Rand) float64 {
	if i%300 < 100 {
		return 80 + r.NormFloat64()
	}
	return 20 + r.NormFloat64()
}

// alerts feeds values to a new Detector and returns the places of all alerts.
func alerts(t *testing.T, values int, generate generator, seed uint64) (places []int) {
	t.Helper()
	var d Detector
	random := rand.New(rand.NewPCG(seed, 0))
	for i := range values {
		v := generate(i, random)
		score := d.Add(v)
		if !(score >= 0 && score <= 1) {
			t.Fatalf("value %d, %g, scores %g", i, v, score)
		}
		if score >= Alert {
			places = append(places, i)
		}
	}
	return places
}

func TestHealthyMetricsGetFewAlerts(t *testing.T) {
	walk := 0.
	for _, c := range []struct {
		name     string
		generate generator
		most     int // alerts in 5 series of 4000 values
	}{
		{"constant", func(int, *rand.Rand) float64 { return 3 }, 0},
		{"noise", noise, 0},
		{"uniform noise", func(_ int, r *rand.Rand) float64 { return r.Float64() }, 0},
		{"slow changes", func(_ int, r *rand.Rand) float64 { walk = .99*walk + r.NormFloat64(); return 50 + walk }, 0},
		{"slow answers now and then", func(_ int, r *rand.Rand) float64 { return math.Exp(r.NormFloat64()) }, 30},
		{"bursts of work", func(i int, r *rand.Rand) float64 { return daily(i, r) * float64(1+i/300%2) }, 10}, // the first bursts are news
	} {
		t.Run(c.name, func(t *testing.T) {
			n := 0
			for seed := range uint64(5) {
				n += len(alerts(t, 4000, c.generate, seed))
			}
			if n > c.most {
				t.Errorf("%d alerts, want at most %d", n, c.most)
			}
		})
	}
}

func TestAnomaliesGetAnAlertSoon(t *testing.T) {
	const begin = 3000
	for _, c := range []struct {
		name   string
		usual  generator
		sick   generator
		within int
	}{
		{"one outlier", noise, func(i int, r *rand.Rand) float64 { return noise(i, r) + 10/float64(1+1000*(i-begin)) }, 0},
		{"another level", noise, func(i int, r *rand.Rand) float64 { return noise(i, r) - 10 }, 0},
		{"more spread", noise, func(i int, r *rand.Rand) float64 { return 50 + 5*r.NormFloat64() }, 50},
		{"a fast leak", noise, func(i int, r *rand.Rand) float64 { return noise(i, r) + float64(i-begin)*.5 }, 100},
		{"a day without work", daily, func(i int, r *rand.Rand) float64 { return 20 + r.NormFloat64() }, 20},
		{"the first change of a constant", func(int, *rand.Rand) float64 { return 0 }, func(int, *rand.Rand) float64 { return 1 }, 0},
		{"an infinite value", noise, func(int, *rand.Rand) float64 { return math.Inf(1) }, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(5) {
				places := alerts(t, begin+c.within+1, func(i int, r *rand.Rand) float64 {
					if i < begin {
						return c.usual(i, r)
					}
					return c.sick(i, r)
				}, seed)
				if len(places) == 0 || places[len(places)-1] < begin {
					t.Errorf("seed %d: alerts %v, want one from %d to %d", seed, places, begin, begin+c.within)
				}
			}
		})
	}
}

func TestAnEventGetsOneAlert(t *testing.T) {
	places := alerts(t, 6000, func(i int, r *rand.Rand) float64 {
		if i < 3000 {
			return noise(i, r)
		}
		return noise(i, r) + 30
	}, 1)
	if len(places) != 1 || places[0] != 3000 {
		t.Errorf("alerts %v, want one at 3000", places)
	}
}

func TestGiantValuesDoNotHideLaterAnomalies(t *testing.T) {
	for _, giant := range []float64{1e300, math.Inf(1), math.Inf(-1), -math.MaxFloat64} {
		for _, at := range []int{0, 20, 1000} {
			places := alerts(t, 3001, func(i int, r *rand.Rand) float64 {
				switch i {
				case at:
					return giant
				case 3000:
					return 70
				}
				return noise(i, r)
			}, 1)
			if !slices.Contains(places, 3000) {
				t.Errorf("%g at %d: alerts %v, want one at 3000", giant, at, places)
			}
		}
	}
}

func TestNaNIsAGap(t *testing.T) {
	var whole, gaps Detector
	random := rand.New(rand.NewPCG(1, 1))
	for range 3000 {
		v := random.ExpFloat64()
		if score := gaps.Add(math.NaN()); score != 0 {
			t.Fatalf("NaN scores %g", score)
		}
		if a, b := whole.Add(v), gaps.Add(v); a != b {
			t.Fatalf("%g scores %g with gaps, %g without", v, b, a)
		}
	}
}

func TestAnyValuesScoreBetween0And1(t *testing.T) {
	odd := []float64{0, 1, -1, 1e300, -1e300, 1e30, 1e-300, math.SmallestNonzeroFloat64, math.Inf(1), math.Inf(-1), math.NaN(), 5, 5, 5}
	for seed := range uint64(10) {
		alerts(t, 2000, func(i int, r *rand.Rand) float64 { return odd[r.IntN(len(odd))] * float64(r.IntN(3)) }, seed)
		alerts(t, 2000, func(i int, r *rand.Rand) float64 { return odd[(i/(1+int(seed)*10))%len(odd)] }, seed)
	}
}

func TestADetectorIsSmall(t *testing.T) {
	if size := unsafe.Sizeof(Detector{}); size > 8<<10 {
		t.Errorf("%d bytes", size)
	}
	var d Detector
	if n := testing.AllocsPerRun(3000, func() { d.Add(1) }); n > 0 {
		t.Errorf("%g allocations for a value", n)
	}
}

// TestPublicAnomaliesAreFound uses the Numenta Anomaly Benchmark: real and synthetic metrics, with the periods that people found unusual.
func TestPublicAnomaliesAreFound(t *testing.T) {
	const dir = "../../../../shared/data/nab"
	text, err := os.ReadFile(filepath.Join(dir, "windows.json"))
	if errors.Is(err, fs.ErrNotExist) {
		t.Skip("the data is not beside the repository, in ../shared/data/nab")
	}
	var all map[string][][2]string
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	periods, found, outside := 0, 0, 0
	for name, anomalies := range all {
		hit, other := replay(t, filepath.Join(dir, name), anomalies)
		periods, found, outside = periods+len(anomalies), found+hit, outside+other
	}
	t.Logf("alerts in %d of %d unusual periods, and %d others", found, periods, outside)
	if found < periods*6/10 || outside > periods/2 {
		t.Errorf("alerts in %d of %d unusual periods, and %d others", found, periods, outside)
	}
}

// replay returns how many of the unusual periods get an alert, and the number of alerts outside of them. The first values only teach the
// detector.
func replay(t *testing.T, file string, periods [][2]string) (hit, outside int) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	rows = rows[1:]
	seen := make([]bool, len(periods))
	var d Detector
	for i, row := range rows {
		value, err := strconv.ParseFloat(row[1], 64)
		if err != nil {
			t.Fatal(err)
		}
		if d.Add(value) < Alert || i < min(len(rows)*15/100, 750) {
			continue
		}
		p := slices.IndexFunc(periods, func(p [2]string) bool { return row[0] >= p[0][:len(row[0])] && row[0] <= p[1][:len(row[0])] })
		if p < 0 {
			outside++
		} else if !seen[p] {
			seen[p] = true
			hit++
		}
	}
	return hit, outside
}
