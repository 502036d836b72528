"""Promotions of standbys, without sockets."""
