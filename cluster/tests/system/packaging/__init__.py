"""The quickstart, the manual, the packages and the machines they run on."""
