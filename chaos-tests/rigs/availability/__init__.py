"""`make availability`: kills each process of an installation with two replicas of everything."""
