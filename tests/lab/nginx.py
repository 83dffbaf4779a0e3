"""Settings for an nginx that was only unpacked, and so has no folders in /var."""

# For the `http` block. The paths are relative to the prefix (-p).
TEMP_PATHS = " ".join(f"{kind}_temp_path nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
