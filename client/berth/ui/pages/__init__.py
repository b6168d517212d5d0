"""One module for each page. A page reads through `Source`, and returns the values for its template."""
