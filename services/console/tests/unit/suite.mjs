// The tests of the web application's pure modules, which need neither a browser nor a server.
import "./doubts.mjs";
import "./filters.mjs";
import "./homes.mjs";
import "./leads.mjs";
import "./mapping.mjs";
import "./offer.mjs";
import "./seen.mjs";
