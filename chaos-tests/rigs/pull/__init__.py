"""An imitation of a RESO Web API, and a store that pulls from it."""
