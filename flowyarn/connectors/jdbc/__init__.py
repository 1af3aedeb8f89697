"""The JDBC connector. It accepts JDBC URLs but uses SQLAlchemy and Python drivers."""
