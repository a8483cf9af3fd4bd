package announce

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
)

// The webhook protocol of external-dns. It compares the media type as a string. It tries again after the status 500 to 510, and exits after any other failure.
const (
	mediaType  = "application/external.dns.webhook+json;version=1"
	maxRequest = 32 << 20 // bytes: the same bound as in external-dns

	weightProperty = "webhook/weight"
	steerProperty  = "webhook/steer"
	// ttlProperty repeats the TTL. external-dns sends no update if only a TTL is removed, but it does if a property is.
	ttlProperty = "nearcast/ttl"
)

// An endpoint is a record as external-dns has it. It needs no setIdentifier, because each region has its own list.
type endpoint struct {
	Name       string     `json:"dnsName"`
	Targets    []string   `json:"targets"`
	Type       string     `json:"recordType"`
	TTL        int        `json:"recordTTL,omitempty"`
	Properties []property `json:"providerSpecific,omitempty"`
	// Labels matter only in a reply to /adjustendpoints: they say which resource of the cluster has the name.
	Labels map[string]string `json:"labels,omitempty"`
}

type property struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

func (e *endpoint) record() Record {
	r := Record{Name: canonical(e.Name), Type: e.Type, Targets: e.Targets}
	if r.Type == TXT {
		return r
	}
	r.TTL = e.TTL
	for _, p := range e.Properties {
		switch p.Name {
		case weightProperty:
			var err error
			if r.Weight, err = strconv.ParseFloat(p.Value, 64); err != nil {
				r.Weight = math.NaN() // Admit says what is wrong
			} else if r.Weight == 0 {
				r.Weight = math.SmallestNonzeroFloat64 // in a record, 0 means that there is none
			}
		case steerProperty:
			r.Steer = p.Value
		}
	}
	return r
}

func endpointOf(r Record) endpoint {
	e := endpoint{Name: r.Name, Targets: r.Targets, Type: r.Type, TTL: r.TTL}
	if r.TTL != 0 {
		e.Properties = append(e.Properties, property{ttlProperty, strconv.Itoa(r.TTL)})
	}
	if r.Steer != "" {
		e.Properties = append(e.Properties, property{steerProperty, r.Steer})
	}
	if r.Weight != 0 {
		e.Properties = append(e.Properties, property{weightProperty, strconv.FormatFloat(r.Weight, 'g', -1, 64)})
	}
	return e
}

// Webhook returns the handler for external-dns. It does not check who calls it.
func (s *Source) Webhook() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, map[string][]string{"include": s.Domains()})
	})
	mux.HandleFunc("GET /records", s.records)
	mux.HandleFunc("POST /adjustendpoints", s.adjust)
	mux.HandleFunc("POST /records", s.apply)
	return http.MaxBytesHandler(mux, maxRequest)
}

// records returns the list of this agent's region. So external-dns never sees or deletes the names of another cluster.
func (s *Source) records(w http.ResponseWriter, _ *http.Request) {
	select {
	case <-s.Store.Current():
	default:
		http.Error(w, ErrNotCurrent.Error(), http.StatusServiceUnavailable)
		return
	}
	all := []endpoint{}
	for _, r := range s.Store.Lists().Of(s.Region).Live() {
		all = append(all, endpointOf(r))
	}
	reply(w, all)
}

// adjust gets all records that the cluster wants, and returns them as records would. Otherwise external-dns would send the difference in each round.
func (s *Source) adjust(w http.ResponseWriter, r *http.Request) {
	var wanted []endpoint
	if !decode(w, r, &wanted) {
		return
	}
	var records []Record
	var problems []string
	labels := map[recordKey]map[string]string{}
	for _, e := range wanted {
		if record := e.record(); isServed(e.Type) {
			labels[record.key()], records = e.Labels, append(records, record)
		} else {
			problems = append(problems, fmt.Sprintf("%+.253q has a record of the type %+.10q. Agents announce only A, AAAA and CNAME", e.Name, e.Type))
		}
	}
	records, refused := s.admit(records, s.Store.Lists().Of(s.Region).Live())
	s.logProblems(append(problems, refused...))
	all := []endpoint{}
	for _, record := range joinTargets(records) {
		e := endpointOf(record)
		e.Labels = labels[record.key()]
		all = append(all, e)
	}
	reply(w, all)
}

func isServed(recordType string) bool {
	return recordType == "A" || recordType == "AAAA" || recordType == "CNAME"
}

type recordKey struct{ name, recordType string }

func (r *Record) key() recordKey { return recordKey{r.Name, r.Type} }

// joinTargets makes one record of all with the same name and type. Several resources of a cluster can have one name. The records must be sorted.
func joinTargets(records []Record) (joined []Record) {
	for _, r := range records {
		n := len(joined)
		if n == 0 || joined[n-1].key() != r.key() {
			joined = append(joined, r)
			continue
		}
		last := &joined[n-1] // the result must not depend on the order of the resources
		last.Targets = slices.Compact(slices.Sorted(slices.Values(slices.Concat(last.Targets, r.Targets))))
		last.TTL, last.Weight, last.Steer = max(last.TTL, r.TTL), max(last.Weight, r.Weight), max(last.Steer, r.Steer)
	}
	return joined
}

// apply makes all changes of a request at once.
func (s *Source) apply(w http.ResponseWriter, r *http.Request) {
	var changes struct{ Create, UpdateOld, UpdateNew, Delete []endpoint } // older versions begin these keys with a capital letter
	if !decode(w, r, &changes) {
		return
	}
	err := s.write(func(live []Record) []Record {
		byKey := make(map[recordKey]Record, len(live))
		for _, r := range live {
			byKey[r.key()] = r
		}
		for _, e := range slices.Concat(changes.Delete, changes.UpdateOld) {
			delete(byKey, recordKey{canonical(e.Name), e.Type})
		}
		for _, e := range slices.Concat(changes.Create, changes.UpdateNew) {
			byKey[recordKey{canonical(e.Name), e.Type}] = e.record()
		}
		var served, owners []Record
		for r := range maps.Values(byKey) {
			if isServed(r.Type) {
				served = append(served, r)
			} else if r.Type == TXT {
				owners = append(owners, r)
			}
		}
		served, problems := s.admit(served, live)
		if problems != nil { // adjust has dropped such records, unless the configuration has just changed
			s.logProblems(problems)
		}
		return append(served, owners...)
	})
	if err != nil {
		s.Log.Warn("a change by external-dns is not complete", "error", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// decode reads the body of a request. If it cannot, it replies and returns false.
func decode(w http.ResponseWriter, r *http.Request, into any) bool {
	if r.Header.Get("Content-Type") != mediaType { // a web page cannot send this type to another site
		http.Error(w, "the header Content-Type must be "+mediaType, http.StatusUnsupportedMediaType)
		return false
	}
	if err := json.NewDecoder(r.Body).Decode(into); err != nil {
		http.Error(w, "the body cannot be read: "+err.Error(), http.StatusBadRequest)
		return false
	}
	return true
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", mediaType)
	_ = json.NewEncoder(w).Encode(v) // external-dns asks again if it gets no reply
}
